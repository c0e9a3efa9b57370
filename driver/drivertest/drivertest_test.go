package drivertest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/driver/drivertest"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// notes is a store that appends keys to one file per partition. It has at most one deliberate flaw.
type notes struct {
	flaw string

	mu        sync.Mutex
	starts    int
	state     string // open, frozen or closed
	dir       string
	file      *os.File // while open
	buffered  []string // writes held back by the flaw "buffers"
	frozen    time.Time
	kept      []*os.File
	writes    int
	unflushed string // writes held back by the flaw "flushes in pairs"
}

var errNotServed = errors.New("not served now")

func isCopy(dir string) bool { return strings.HasPrefix(filepath.Base(dir), "copy") }

func (n *notes) path() string { return filepath.Join(n.dir, "notes") }

func (n *notes) Describe(context.Context) (driver.Description, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	d := driver.Description{Version: "1", Started: fmt.Sprint(n.starts)}
	if n.flaw == "same start" {
		d.Started = "always"
	}
	return d, nil
}

func (n *notes) Open(_ context.Context, p driver.Partition, fresh bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state == "open" && n.dir == p.Directory {
		return nil
	}
	if err := n.flush(); err != nil {
		return err
	}
	if n.flaw != "old directory" || n.dir == "" || !isCopy(p.Directory) {
		n.dir = p.Directory
	}
	n.release()
	flags := os.O_RDWR | os.O_APPEND
	if fresh || n.flaw == "opens nothing" {
		flags |= os.O_CREATE
		if err := os.MkdirAll(n.dir, 0o700); err != nil {
			return err
		}
	}
	if fresh && n.flaw == "new again" {
		flags |= os.O_TRUNC
	}
	f, err := os.OpenFile(n.path(), flags, 0o600)
	if err != nil {
		return err
	}
	n.file, n.state = f, "open"
	return nil
}

// release closes the file.
func (n *notes) release() {
	n.unflushed = ""
	if n.flaw == "keeps files open" {
		n.kept = append(n.kept, n.file)
	} else if n.file != nil {
		_ = n.file.Close()
	}
	n.file = nil
}

func (n *notes) Freeze(context.Context, driver.Partition) (uint64, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.flaw != "freezes not" {
		n.release()
	}
	if n.state != "frozen" {
		n.frozen = time.Now()
	}
	n.state = "frozen"
	if n.flaw == "checks no position" {
		return uint64(n.writes), nil
	}
	return 0, nil
}

func (n *notes) Close(context.Context, driver.Partition) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	err := n.flush()
	n.release()
	n.state = "closed"
	return err
}

func (n *notes) Check(_ context.Context, p driver.Partition) (uint64, error) {
	if n.flaw == "checks in public" {
		return 0, n.Open(context.Background(), p, false)
	}
	_, err := os.Stat(filepath.Join(p.Directory, "notes"))
	return 0, err
}

func (n *notes) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	f := driver.Files{Appended: []string{"notes"}}
	switch n.flaw {
	case "seals what changes":
		f.Sealed = []string{"notes"}
	case "seals a checkpoint":
		f.Sealed = []string{"checkpoint"}
	case "appends a checkpoint":
		f.Appended = []string{"checkpoint"}
	case "no pattern":
		f.Omitted = []string{"["}
	}
	return f, nil
}

func (n *notes) OpenLate(ctx context.Context, p driver.Partition) error {
	if n.flaw == "takes late calls" {
		return n.Open(ctx, p, false)
	}
	return errors.New("late")
}

func (n *notes) write(ctx context.Context, _ driver.Partition, key string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.flaw == "acks on close" && n.state == "frozen" && n.awaitThaw(ctx) == "closed" {
		return nil
	}
	thawed := n.flaw == "thaws by itself" && n.state == "frozen" && time.Since(n.frozen) > 50*time.Millisecond
	if thawed {
		f, err := os.OpenFile(n.path(), os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = f.WriteString(key + "\n")
		return err
	}
	if n.file == nil || n.state != "open" && n.flaw != "freezes not" {
		return errNotServed
	}
	if n.flaw == "buffers" {
		n.buffered = append(n.buffered, key)
		return nil
	}
	if n.flaw == "flushes in pairs" {
		if n.unflushed += key + "\n"; strings.Count(n.unflushed, "\n") == 2 {
			return n.flush()
		}
		return nil
	}
	_, err := n.file.WriteString(key + "\n")
	if n.writes++; err == nil && n.writes%1000 == 1 {
		err = os.WriteFile(filepath.Join(n.dir, "checkpoint"), fmt.Appendf(nil, "%08d", n.writes), 0o600)
	}
	return err
}

// awaitThaw releases the lock until the freeze or ctx ends, and returns the state.
func (n *notes) awaitThaw(ctx context.Context) string {
	for n.state == "frozen" && ctx.Err() == nil {
		n.mu.Unlock()
		backoff.Sleep(ctx, time.Millisecond)
		n.mu.Lock()
	}
	return n.state
}

func (n *notes) flush() error {
	if n.unflushed == "" {
		return nil
	}
	_, err := n.file.WriteString(n.unflushed)
	n.unflushed = ""
	return err
}

func (n *notes) read(_ context.Context, _ driver.Partition, key string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.file == nil {
		return errNotServed
	}
	text, err := os.ReadFile(n.path())
	text = append(text, n.unflushed...)
	if err == nil && !bytes.Contains(text, []byte(key+"\n")) && (!slices.Contains(n.buffered, key) || isCopy(n.dir)) {
		err = errors.New(key + " is missing")
	}
	return err
}

func (n *notes) restart(context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.starts++
	was := n.state
	n.release()
	n.state = "closed"
	if n.flaw == "forgets its freeze" && was == "frozen" {
		var err error
		n.file, err = os.OpenFile(n.path(), os.O_RDWR|os.O_APPEND, 0)
		n.state = "open"
		return err
	}
	return nil
}

func try(t *testing.T, flaw string) (failed []string) {
	t.Helper()
	n := &notes{flaw: flaw}
	s := drivertest.Subject{
		Driver: n, Dir: t.TempDir(), Write: n.write, Read: n.read, Restart: n.restart, Patience: 10 * time.Second,
	}
	count, err := drivertest.Run(context.Background(), s, func(r drivertest.Result) {
		if r.Failed() {
			failed = append(failed, r.Check+": "+r.Problem)
		}
		if (r.LeftOut || r.Warning != "") && flaw == "" {
			t.Errorf("%+v", r)
		}
	})
	if err != nil || count != len(failed) {
		t.Errorf("%d failed, %d were reported, %v", count, len(failed), err)
	}
	return failed
}

func TestASoundDriverPasses(t *testing.T) {
	t.Parallel()
	if failed := try(t, ""); len(failed) > 0 {
		t.Errorf("failed: %s", strings.Join(failed, "\n"))
	}
}

// Each deliberate flaw must fail the check that is meant to detect it.
func TestEachFlawIsFound(t *testing.T) {
	for flaw, want := range map[string]string{
		"same start":           "started is the same",
		"opens nothing":        "an empty directory is refused",
		"new again":            "opening as new keeps existing data",
		"old directory":        "a copy opens",
		"keeps files open":     "open for writing",
		"freezes not":          "a freeze ends writing",
		"thaws by itself":      "a freeze ends writing",
		"checks in public":     "a checked partition",
		"seals what changes":   "matches a sealed pattern, but has changed",
		"seals a checkpoint":   "checkpoint matches a sealed pattern",
		"appends a checkpoint": "checkpoint matches an appended pattern",
		"flushes in pairs":     "a copy opens and has everything",
		"acks on close":        "writes sent after the freeze were acknowledged",
		"no pattern":           "is not a valid pattern",
		"takes late calls":     "a late call is refused",
		"buffers":              "a copy opens and has everything",
		"forgets its freeze":   "stays frozen when the driver crashes",
	} {
		t.Run(flaw, func(t *testing.T) {
			t.Parallel()
			if failed := strings.Join(try(t, flaw), "\n"); !strings.Contains(failed, want) {
				t.Errorf("want %q, failed: %s", want, failed)
			}
		})
	}
}

func TestACheckWithoutAPositionIsAWarning(t *testing.T) {
	t.Parallel()
	n := &notes{flaw: "checks no position"}
	s := drivertest.Subject{Driver: n, Dir: t.TempDir(), Write: n.write, Read: n.read}
	var warnings string
	failed, err := drivertest.Run(t.Context(), s, func(r drivertest.Result) { warnings += r.Warning })
	if err != nil || failed > 0 || strings.Count(warnings, "Check reports 0") != 1 {
		t.Errorf("%d checks failed, with the warnings %q: %v", failed, warnings, err)
	}
}
