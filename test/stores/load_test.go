package stores

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// TestLoadDetectsLossAndTwoOwners checks that Load detects two concurrent owners and a lost write.
func TestLoadDetectsLossAndTwoOwners(t *testing.T) {
	t.Parallel()
	need.Programs(t, "python3")
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	writing, stop := context.WithCancel(ctx)
	defer stop()
	l := NewLoad(time.Millisecond, "tenants/0")
	dir := t.TempDir()
	at := func(host string) driver.Partition {
		return driver.Partition{Name: "tenants/0", Directory: filepath.Join(dir, host)}
	}
	drivers := map[string]*driver.Client{}
	for _, host := range []string{"a", "b"} {
		s, err := NewTenants(examples, t.TempDir())
		must.OK(t, err)
		t.Cleanup(func() { must.OK(t, s.Stop()) })
		drivers[host], err = driver.Dial(s.Driver(), 0)
		must.OK(t, err)
		t.Cleanup(drivers[host].Shutdown)
		must.OK(t, drivers[host].Open(ctx, at(host), true))
		l.Add(writing, s)
	}
	must.OK(t, harness.Poll(ctx, "both hosts acknowledge", func() error {
		return harness.Check(l.OwnersAtOnce() == 2, "one does")
	}))
	stop()
	l.Wait()
	if _, err := l.Lost(ctx); err == nil || !strings.Contains(err.Error(), "served by 2 hosts") {
		t.Errorf("got %v", err)
	}
	// This host lacks the other's writes. Deleting a row loses one more.
	must.OK(t, drivers["b"].Close(ctx, at("b")))
	before, err := l.Lost(ctx)
	must.OK(t, err)
	text, err := exec.Command("python3", "-c", `import sqlite3, sys
db = sqlite3.connect(sys.argv[1])
db.execute("delete from notes where id = 1")
db.commit()`, filepath.Join(dir, "a", "notes.db")).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	after, err := l.Lost(ctx)
	must.OK(t, err)
	if len(before) == 0 || len(after) != len(before)+1 {
		t.Errorf("%d writes were lost, then %d", len(before), len(after))
	}
}

func TestOwnersAtOnce(t *testing.T) {
	at := func(host, first, last int) run {
		return run{host, time.Unix(int64(first), 0), time.Unix(int64(last), 0)}
	}
	for name, c := range map[string]struct {
		want int
		runs []run
	}{
		"nobody":                        {0, nil},
		"one after the other, and back": {1, []run{at(0, 1, 5), at(1, 6, 9), at(0, 10, 12)}},
		"two":                           {2, []run{at(0, 1, 5), at(1, 4, 9)}},
		"two pairs are not three":       {2, []run{at(0, 1, 9), at(1, 2, 4), at(2, 5, 8)}},
		"three":                         {3, []run{at(0, 1, 9), at(1, 2, 6), at(2, 5, 8)}},
		"one write amid another's":      {2, []run{at(0, 1, 9), at(1, 5, 4)}},
		"one write that may be before":  {1, []run{at(0, 5, 9), at(1, 6, 4)}},
		"one host that was asked twice": {1, []run{at(0, 1, 9), at(0, 2, 5)}},
		"two single writes say nothing": {1, []run{at(0, 5, 4), at(1, 5, 4)}},
	} {
		if got := together(c.runs); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
