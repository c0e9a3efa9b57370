package directory

import (
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestI1OnlyAServedCopyIsResumed(t *testing.T) {
	for name, c := range map[string]struct {
		before  func(*Store) error
		resumes bool
	}{
		"served": {func(*Store) error { return nil }, true},
		"frozen": {func(s *Store) error { return s.Freeze(t.Context(), part, token(1)) }, false},
		"about to be frozen": {func(s *Store) error {
			return changeRecord(s, func(r *record) { r.Frozen = true })
		}, false},
		"closed":   {func(s *Store) error { return s.Close(part) }, false},
		"yielded":  {func(s *Store) error { return s.Yield(part, "other") }, false},
		"released": {func(s *Store) error { _, err := s.Release(part); return err }, false},
	} {
		t.Run(name, func(t *testing.T) {
			s, n, dir := adopt(t)
			must.OK(t, c.before(s))
			s = adopting(t, s.opts.Dir, dir, n) // the host reboots
			if err := s.Resume(part); (err == nil) != c.resumes {
				t.Errorf("Resume returns %v", err)
			}
		})
	}
}

func TestYieldedCopyIsKeptAndReopenedOnlyByOpen(t *testing.T) {
	s, n, dir := adopt(t)
	must.OK(t, s.Yield(part, "other"))
	has(t, dir+".away/sub/notes", "before")
	s = adopting(t, s.opts.Dir, dir, n)
	if err := s.OpenFrozen(part, 1, store.FreezeToken{MoveID: 1, Handoff: cluster.FenceHandoff}); err == nil {
		t.Error("the fence of a move has started the service")
	}
	if _, err := s.Release(part); err == nil {
		t.Error("a replaced service was released")
	}
	must.OK(t, s.Open(part, 2))
	has(t, filepath.Join(dir, "sub", "notes"), "before")
	if copies, _ := s.Copies(); !copies[0].Resumable || copies[0].Yielded {
		t.Errorf("the reopened copy is %+v", copies[0])
	}
}

// Days may pass before a controller lets the agent quarantine the copy, and an operator may reuse the path meanwhile.
func TestYieldedCopyLeavesItsPathToTheOperator(t *testing.T) {
	s, _, dir := adopt(t)
	must.OK(t, s.Yield(part, "other"))
	operatorRuns(t, dir, "rm service; mkdir -p service/sub; echo new >service/sub/notes")
	must.OK(t, s.Yield(part, "other"))
	must.OK(t, s.Quarantine(part, topicID))
	has(t, filepath.Join(dir, "sub", "notes"), "new")
	has(t, dir+".away/sub/notes", "before")
}
