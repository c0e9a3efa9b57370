package directory

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestI9ConfirmCopyChecksTheFilesAndTheService(t *testing.T) {
	for want, fail := range map[string]func(d *scriptedProber, ps *partitionState, data string) error{
		"":             func(*scriptedProber, *partitionState, string) error { return nil },
		"no such file": func(_ *scriptedProber, _ *partitionState, data string) error { return os.RemoveAll(data) },
		"is empty": func(_ *scriptedProber, _ *partitionState, data string) error {
			return os.Remove(filepath.Join(data, "table"))
		},
		"not a directory": func(_ *scriptedProber, _ *partitionState, data string) error {
			return errors.Join(os.RemoveAll(data), os.WriteFile(data, nil, 0o600))
		},
		"connection refused": func(d *scriptedProber, _ *partitionState, _ string) error {
			d.result.Store(new(errors.New("connection refused")))
			return nil
		},
		"is stopped": func(_ *scriptedProber, ps *partitionState, _ string) error {
			ps.transition(onExit, nil)
			return nil
		},
	} {
		t.Run(want, func(t *testing.T) {
			d := &scriptedProber{}
			d.result.Store(new(errors.ErrUnsupported))
			s, err := Open(Options{Dir: t.TempDir(), Driver: d, Unwatched: true})
			must.OK(t, err)
			defer s.Shutdown()
			ps, data := s.stateOf(part), filesIn(s.root.activeDir(part)).data
			must.OK(t, os.MkdirAll(filepath.Join(data, lostAndFound), 0o700))
			must.OK(t, os.WriteFile(filepath.Join(data, "table"), []byte("rows"), 0o600))
			must.OK(t, ps.createRecord(record{Identity: 7}))
			ps.transition(onOpened, nil)
			must.OK(t, fail(d, ps, data))
			_, err = s.ConfirmCopy(t.Context(), part, 7, 0)
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("got %v", err)
			}
		})
	}
}

// replicatingProber is a driver whose service may keep its data only in memory.
type replicatingProber struct {
	*scriptedProber
	driver.Replicator
}

func TestI9WhenAnEmptyDirectoryConfirmsACopy(t *testing.T) {
	for name, c := range map[string]struct {
		replicates bool
		probe      error
		move       cluster.MoveID
		confirms   bool
	}{
		"probed and replicating": {replicates: true, move: 7, confirms: true},
		"only probed":            {move: 7},
		"only replicating":       {replicates: true, probe: errors.ErrUnsupported, move: 7},
		"no move":                {confirms: true},
	} {
		t.Run(name, func(t *testing.T) {
			d := &scriptedProber{}
			d.result.Store(&c.probe)
			opts := Options{Dir: t.TempDir(), Driver: d, Unwatched: true}
			if c.replicates {
				opts.Driver = replicatingProber{scriptedProber: d}
			}
			s, err := Open(opts)
			must.OK(t, err)
			defer s.Shutdown()
			ps := s.stateOf(part)
			must.OK(t, os.MkdirAll(filesIn(s.root.activeDir(part)).data, 0o700))
			must.OK(t, ps.createRecord(record{Identity: 7}))
			ps.transition(onOpened, nil)
			_, err = s.ConfirmCopy(t.Context(), part, c.move, 0)
			if (err == nil) != c.confirms || err != nil && !strings.Contains(err.Error(), "is empty") {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestI9AnUnknownPartitionConfirmsNoCopy(t *testing.T) {
	_, err := open(t, t.TempDir(), newNotes()).ConfirmCopy(t.Context(), part, 7, 0)
	if cluster.ReasonOf(err) != cluster.ReasonNotOwner {
		t.Errorf("got %v, want NOT_OWNER", err)
	}
}
