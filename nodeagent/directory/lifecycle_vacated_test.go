package directory

import (
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// An old copy waits for a day after its move. Meanwhile an operator may restore it, keep it under another name, reuse
// its path or clean up the host.
func TestDeletionOfAMovedDirectorySparesTheOperatorsFiles(t *testing.T) {
	for name, c := range map[string]struct{ command, kept string }{
		"restored":       {"rm service; mv service.away service", "service"},
		"renamed":        {"mv service.away service.away.old", "service.away.old"},
		"copied":         {"cp -a service.away service.away.old", "service.away.old"},
		"path reused":    {"rm -r service*; mkdir -p service/sub; echo before >service/sub/notes", "service"},
		"removed":        {"rm -r service*", ""},
		"parent removed": {`rm -r "$PWD"`, ""},
	} {
		for _, place := range []store.Place{store.Active, store.Quarantined} {
			t.Run(name+"/"+place.String(), func(t *testing.T) {
				s, n, dir := adopt(t)
				must.OK(t, s.Freeze(t.Context(), part, token(1)))
				must.OK(t, s.Close(part))
				operatorRuns(t, dir, c.command)

				s = adopting(t, s.opts.Dir, dir, n) // the agent restarts
				must.OK(t, s.Close(part))
				if place == store.Quarantined { // the partition moves back
					must.OK(t, s.Quarantine(part, topicID))
				}
				must.OK(t, s.Delete(part, place, topicID))
				if copies, err := s.Copies(); err != nil || len(copies) > 0 {
					t.Errorf("copies: %v, %v", copies, err)
				}
				if c.kept != "" {
					has(t, filepath.Join(filepath.Dir(dir), c.kept, "sub", "notes"), "before")
				}
			})
		}
	}
}

// A flip that is rolled back serves the directory again. The next move has to stop and fence it as usual.
func TestReopenedDirectoryIsFencedAgain(t *testing.T) {
	s, _, dir := adopt(t)
	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	must.OK(t, s.Close(part))
	must.OK(t, s.Open(part, 2))
	// The agent crashes at the start of the next freeze.
	must.OK(t, changeRecord(s, func(r *record) { r.Frozen = true }))
	must.OK(t, s.Close(part))
	has(t, dir+".away/sub/notes", "before")
}
