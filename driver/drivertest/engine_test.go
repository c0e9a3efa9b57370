package drivertest_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/driver/drivertest"
)

// engine adds the habits of a real storage engine to notes: a lock file, and tables that are written in two steps. An
// engine has at most one deliberate flaw.
type engine struct {
	notes
	flaw   string
	timers map[string]*time.Timer // by partition
	// table is the path of the unfinished table, if any. Guarded by notes.mu.
	table  string
	tables int
}

func (e *engine) Describe(context.Context) (driver.Description, error) {
	if e.flaw == "publishes a URL" {
		return driver.Description{Version: "1", Address: "http://localhost:8500"}, nil
	}
	return driver.Description{Version: "1", Address: ":8500"}, nil
}

func (e *engine) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	if e.flaw == "copies its lock" {
		return driver.Files{}, nil
	}
	return driver.Files{Sealed: []string{"*.table"}, Omitted: []string{"LOCK"}}, nil
}

func (e *engine) Open(ctx context.Context, p driver.Partition, fresh bool) error {
	e.schedule(p, "Open")
	lock := filepath.Join(p.Directory, "LOCK")
	if _, err := os.Stat(lock); err == nil && e.flaw == "trusts its lock" {
		fresh = true
	}
	_ = os.WriteFile(lock, nil, 0o600) // a new partition has no directory yet
	return e.notes.Open(ctx, p, fresh)
}

func (e *engine) Freeze(ctx context.Context, p driver.Partition) (uint64, error) {
	defer e.schedule(p, "Freeze")
	return e.notes.Freeze(ctx, p)
}

func (e *engine) Close(ctx context.Context, p driver.Partition) error {
	defer e.schedule(p, "Close")
	return e.notes.Close(ctx, p)
}

// schedule ends the partition's background work, and starts the work that the flaw leaves running after a call.
func (e *engine) schedule(p driver.Partition, call string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.table = ""
	if timer := e.timers[p.Name]; timer != nil {
		timer.Stop()
	}
	if e.flaw == "compacts after "+call {
		e.timers[p.Name] = time.AfterFunc(time.Second, func() {
			_ = os.WriteFile(filepath.Join(p.Directory, "compacted"), []byte(time.Now().String()), 0o600)
		})
	}
}

func (e *engine) write(ctx context.Context, p driver.Partition, key string) error {
	if err := e.notes.write(ctx, p, key); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.state != "open" || e.table == "done":
		return nil
	case e.table == "":
		e.tables++
		e.table = filepath.Join(e.dir, fmt.Sprint(e.tables, ".table"))
		return os.WriteFile(e.table, nil, 0o600)
	case e.flaw == "seals its log":
		return os.Truncate(e.table, int64(e.writes))
	}
	defer func() { e.table = "done" }()
	return os.WriteFile(e.table, []byte("rows"), 0o600)
}

func TestHabitsOfRealEngines(t *testing.T) {
	t.Parallel()
	for flaw, want := range map[string]string{
		"none":                  "",
		"publishes a URL":       "is not HOST:PORT",
		"copies its lock":       "LOCK was created in it",
		"trusts its lock":       "opened at the second attempt",
		"seals its log":         "matches a sealed pattern",
		"compacts after Freeze": "compacted has changed",
		"compacts after Close":  "compacted has changed",
	} {
		t.Run(flaw, func(t *testing.T) {
			t.Parallel()
			e := &engine{flaw: flaw, timers: map[string]*time.Timer{}}
			s := drivertest.Subject{Driver: e, Dir: t.TempDir(), Write: e.write, Read: e.read}
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			var problem string
			_, err := drivertest.Run(ctx, s, func(r drivertest.Result) {
				if r.Failed() {
					problem = r.Problem
					stop()
				}
			})
			for _, timer := range e.timers {
				timer.Stop()
			}
			if !strings.Contains(problem, want) || want == "" && (problem != "" || err != nil) {
				t.Errorf("the first problem is %q, want %q: %v", problem, want, err)
			}
		})
	}
}
