package postgresql

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// The audit expects the checkpoint's segment of every timeline.
func TestAPromotedServerCarriesTheLastSegmentOfItsPreviousTimeline(t *testing.T) {
	s := &server{account: dbhost.Self(), partition: driver.Partition{Directory: t.TempDir()}}
	must.OK(t, os.Mkdir(s.path(walDir), 0o700))
	var paths []string
	for _, name := range []string{"000000010000000000000004", "000000010000000000000005", "000000020000000000000005"} {
		paths = append(paths, filepath.Join(s.path(walDir), name))
		must.OK(t, os.WriteFile(paths[len(paths)-1], nil, 0o600))
	}
	got, err := s.neededWAL(controlData{clean: true, segment: "000000020000000000000005"})
	if err != nil || !slices.Equal(got, paths[1:]) {
		t.Errorf("carried %q: %v", got, err)
	}
}
