//go:build linux

package transfer_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// The service overwrites its file before each step of the move, although the driver has promised otherwise.
func TestAWrongPatternIsNamedAndThenIgnored(t *testing.T) {
	pattern := []string{"*.db"}
	for name, c := range map[string]struct {
		files    driver.Files
		size, at int
	}{
		"appended, small":           {driver.Files{Appended: pattern}, 4096, 0},
		"appended, in the tail":     {driver.Files{Appended: pattern}, 3 << 20, 1 << 20},
		"appended, before the tail": {driver.Files{Appended: pattern}, 20 << 20, 1 << 20},
		"sealed":                    {driver.Files{Sealed: pattern}, 3 << 20, 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTreeRig(t)
			r.driver.files.Store(&c.files)
			f := must.Get(os.Create(filepath.Join(r.dir(r.a), "shard.db")))
			defer f.Close()
			must.Get(f.Write(bytes.Repeat([]byte("x"), c.size)))
			created := time.Now()
			eventually.Holds(t, "the source trusts the birth time", func() bool {
				return time.Since(created) > time.Second
			})
			var mu sync.Mutex
			var writes int
			var failure string
			r.driver.onFreeze = func() { _ = f.Close() }
			r.b.beforeEach(func(string) error {
				mu.Lock()
				defer mu.Unlock()
				writes++
				_, _ = f.WriteAt(fmt.Append(nil, writes), int64(c.at)) // fails once the freeze has closed the file
				if last := progressOf(r.b, r.id).LastError; failure == "" {
					failure = last
				}
				return nil
			})
			r.move()
			r.compare()
			mu.Lock()
			defer mu.Unlock()
			if !strings.Contains(failure, "shard.db") || !strings.Contains(failure, "appended or sealed") {
				t.Errorf("the first attempt has failed with %q", failure)
			}
		})
	}
}
