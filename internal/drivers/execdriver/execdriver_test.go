package execdriver

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

func made(t *testing.T, c Commands) *Driver {
	t.Helper()
	d, err := New(c)
	must.OK(t, err)
	return d
}

func TestExamplesAreRead(t *testing.T) {
	files, err := filepath.Glob("../../../deploy/stores/*.yaml")
	if err != nil || len(files) < 2 {
		t.Fatalf("%v, %v", files, err)
	}
	for _, f := range files {
		if _, err := Load(f); err != nil {
			t.Error(err)
		}
	}
}

func TestMistakesInTheFileAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"":                                       "version",
		"version: a\nstart: b":                   "stop",
		"version: a\nstart: b\nstop: c\nstpo: d": "stpo",
		"version: a\nstart: b\nstop: c\nhold: d": "release",
		"version: a\nstart: b\nstop: c\nfiles: {omitted: ['[']}": "pattern",
	} {
		path := filepath.Join(t.TempDir(), "a.yaml")
		must.OK(t, os.WriteFile(path, []byte(text), 0o600))
		if _, err := Load(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// Shell syntax in a directory name must not be executed.
func TestPlaceholderValuesAreNotExecuted(t *testing.T) {
	p := driver.Partition{Name: "t/7", Directory: `/a b/$(touch /nowhere)'";exit 3`}
	got, err := Run(within(t, 10*time.Second), `printf '%s|' "{directory}" {topic} {index} {partition} {key}; sh -c 'printf %s "{directory}"'`, p, "k")
	if want := p.Directory + "|t|7|t/7|k|" + p.Directory; err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	if got, err := Run(within(t, 10*time.Second), `echo '{key} {directory}'`, driver.Partition{Directory: "/a"},
		"k_1"); err != nil || got != "k_1 /a" {
		t.Errorf("in single quotes: got %q, %v", got, err)
	}
}

func TestVersionIsTheFirstNumber(t *testing.T) {
	d := made(t,
		Commands{Version: "echo 'postgres (PostgreSQL) 15.9 (Debian 15.9-0+deb12u1)'", Needs: []string{"echo x"},
			Start: "true", Stop: "true"})
	if got, err := d.Describe(within(t, 10*time.Second)); err != nil || got.Version != "15" || got.Needs[0] != "x" ||
		got.Started != "" {
		t.Errorf("got %+v, %v", got, err)
	}
}

// A freeze fails if the stop command succeeds while the service still has a file open for writing.
func TestFreezeFailsIfStopLeavesAWriter(t *testing.T) {
	dir := t.TempDir()
	d := made(t, Commands{Version: "echo 1", Start: "true", Stop: "true"})
	f, err := os.Create(filepath.Join(dir, "data"))
	must.OK(t, err)
	p := driver.Partition{Name: "t/0", Directory: dir}
	if _, err := d.Freeze(within(t, time.Minute), p); err == nil ||
		!strings.Contains(err.Error(), "data open for writing") {
		t.Errorf("got %v", err)
	}
	must.OK(t, f.Close())
	if _, err := d.Freeze(within(t, 10*time.Second), p); err != nil {
		t.Error(err)
	}
}

func TestHungCommandTimesOut(t *testing.T) {
	d := made(t, Commands{Version: "echo 1", Start: "true", Stop: "sleep 100 & wait"})
	dir := t.TempDir()
	f, err := os.Create(filepath.Join(dir, "data"))
	must.OK(t, err)
	defer f.Close()
	if err := d.Close(within(t, 100*time.Millisecond), driver.Partition{Name: "t/0", Directory: dir}); err == nil ||
		!strings.Contains(err.Error(), "in time") {
		t.Errorf("got %v", err)
	}
}

// A hold is released when it expires, and also by Open, because the agent may have restarted meanwhile.
func TestAHoldEnds(t *testing.T) {
	dir := t.TempDir()
	log := filepath.Join(t.TempDir(), "log")
	d := made(t, Commands{
		Version: "echo 1", Start: "true", Stop: "true", Hold: "echo hold >>" + log, Release: "echo release >>" + log,
	})
	f, err := os.Create(filepath.Join(dir, "data")) // so that the directory is served
	must.OK(t, err)
	defer f.Close()
	p := driver.Partition{Name: "t/0", Directory: dir}
	ctx := within(t, 20*time.Second)
	said := func(want string) {
		t.Helper()
		text, err := os.ReadFile(log)
		for ctx.Err() == nil && (err != nil || len(text) < len(want)) {
			<-time.After(10 * time.Millisecond)
			text, err = os.ReadFile(log)
		}
		if string(text) != want {
			t.Errorf("got %q, %v, want %q", text, err, want)
		}
	}
	files := func(hold time.Duration) {
		t.Helper()
		if _, err := d.Files(ctx, p, hold); err != nil {
			t.Fatal(err)
		}
	}
	files(300 * time.Millisecond)
	files(300 * time.Millisecond)
	said("hold\nrelease\n")
	files(time.Minute)
	files(0)
	files(time.Minute)
	said("hold\nrelease\nhold\nhold\n")
	must.OK(t, d.Open(ctx, p, false))
	said("hold\nrelease\nhold\nhold\nrelease\n")
}

// If the version command times out, Describe returns the previous result.
func TestDescribeKeepsItsResultAfterATimeout(t *testing.T) {
	busy := filepath.Join(t.TempDir(), "busy")
	d := made(t, Commands{Version: "test ! -e " + busy + " || sleep 10; echo 7", Start: "true", Stop: "true"})
	for range 2 {
		if got, err := d.Describe(within(t, time.Second)); err != nil || got.Version != "7" {
			t.Errorf("got %+v, %v", got, err)
		}
		d.until = time.Time{}
		must.OK(t, os.WriteFile(busy, nil, 0o600))
	}
}
