package directory

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// positionless is a driver whose Check reports no position.
type positionless struct{ driver.Driver }

func (positionless) Check(context.Context, driver.Partition) (uint64, error) { return 0, nil }

func TestI5AZeroPositionNeedsACompleteCopy(t *testing.T) {
	for name, c := range map[string]struct {
		script, refusal string
		olderSource     func(*tree)
	}{
		"nothing is omitted": {script: ":"},
		"no contents":        {script: "mkdir d.tmp; touch a.tmp d.tmp/b; mkfifo p.tmp; ln -s gone l.tmp"},
		"files":              {script: "echo >a.tmp; echo writes >sub/wal.tmp", refusal: "omitted sub/wal.tmp, a.tmp:"},
		"a directory":        {script: "mkdir -p d.tmp/e; echo >d.tmp/e/wal", refusal: "omitted d.tmp/e/wal:"},
		"a link":             {script: "ln -s sub l.tmp", refusal: "omitted l.tmp:"},
		"an older source":    {":", "upgrade its agent", func(t *tree) { t.Scope.Unsent = nil }},
		"the oldest source":  {":", "*.tmp", func(t *tree) { t.Scope = nil }},
		"older, no patterns": {":", "", func(t *tree) { t.Scope = &treeScope{} }},
	} {
		t.Run(name, func(t *testing.T) {
			src, service := served(t)
			service.write(t, src, "one")
			_, err := src.IncrementalManifest(part, nil)
			must.OK(t, err)
			shell(t, filepath.Join(src.root.activeDir(part), dataName), c.script)
			must.OK(t, src.Freeze(t.Context(), part, token(1)))
			m, err := src.IncrementalManifest(part, nil)
			must.OK(t, err)
			dir := t.TempDir()
			st, err := open(t, dir, positionless{newNotes()}).Stage(t.Context(), part, 9)
			must.OK(t, err)
			defer st.Close()
			pull(t, src, st, m)
			_, err = st.Finalize(t.Context(), m)
			must.OK(t, err)
			if c.olderSource != nil {
				c.olderSource(st.(*staging).mu.final)
			}
			pending := store.Pending{MoveID: 9, Handoff: 1}
			if c.refusal == "" {
				must.OK(t, st.Install(pending))
				wantUnchecked(t, dir, false)
				return
			}
			for range 2 {
				if err := st.Install(pending); err == nil || !strings.Contains(err.Error(), c.refusal) {
					t.Fatalf("got %v, want a refusal with %q", err, c.refusal)
				}
			}
			wantUnchecked(t, dir, true)
		})
	}
}

// wantUnchecked loads the store in dir as after a crash, and checks how it lists its only copy.
func wantUnchecked(t *testing.T, dir string, want bool) {
	t.Helper()
	listed, err := open(t, dir, newNotes()).CopiesOf(part)
	if err != nil || len(listed) != 1 || listed[0].Unchecked != want {
		t.Errorf("got %+v, %v, want one copy whose Unchecked is %t", listed, err, want)
	}
}

// advancedStandby is a driver whose standby has applied some of the stream.
type advancedStandby struct {
	driver.Driver
	driver.Replicator
}

func (advancedStandby) Standby(context.Context, driver.Partition, driver.Upstream) (driver.StandbyStatus, error) {
	return driver.StandbyStatus{Ready: true, Position: 7}, nil
}

func (advancedStandby) Prove(context.Context, driver.Partition, driver.Final) error { return nil }

func TestI5AZeroCutoverPositionProvesNoStandby(t *testing.T) {
	s := open(t, t.TempDir(), advancedStandby{Driver: newNotes()})
	_, err := s.Standby(t.Context(), part, 9, store.Upstream{})
	must.OK(t, err)
	err = s.ProveStandby(t.Context(), part, 9, store.Replication{})
	if err == nil || !strings.Contains(err.Error(), "no position") {
		t.Errorf("got %v, want a refusal", err)
	}
}
