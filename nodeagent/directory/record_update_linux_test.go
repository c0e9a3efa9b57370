package directory

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// Each of these calls reads the record, examines the files, and then changes the record.
func TestACallKeepsWhatItsCheckOfTheFilesHasRecorded(t *testing.T) {
	for name, call := range map[string]func(s spool) error{
		"restart": func(s spool) error {
			_, _, err := s.Restart(part, "")
			return err
		},
		"freeze": func(s spool) error { return s.Freeze(s.Context(), part, token(1)) },
		"list":   func(s spool) error { return s.list(9) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpool(t, t.TempDir(), "")
			s.stateOf(part).source.forgetListing() // a move that has listed the job would be refused
			must.OK(t, os.Remove(filepath.Join(s.dir, "job")))
			must.OK(t, call(s))
			if r, _ := s.stateOf(part).active(); !r.RunsEmpty {
				t.Error("the record has forgotten that the service has emptied its directory")
			}
		})
	}
}
