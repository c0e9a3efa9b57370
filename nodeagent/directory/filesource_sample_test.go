package directory

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestASampleShowsTheShareOfChangedPages(t *testing.T) {
	const size = 4 << 20
	hot := hotFiles{t.TempDir(), []hotFile{{"removed", size}, {"db", size}}, time.Hour}
	content := make([]byte, size)
	write := func() bool { return os.WriteFile(filepath.Join(hot.dir, "db"), content, 0o600) == nil }
	must.OK(t, os.WriteFile(filepath.Join(hot.dir, "db"), content, 0o600))
	if got := hot.sampleChanges(write); got.Changed != 0 {
		t.Errorf("without changes: %+v", got)
	}
	for at := 0; at < size; at += 4 * samplePage {
		content[at]++
	}
	if got := hot.sampleChanges(write); got.Compared != 2*size || got.Changed != got.Compared/4 {
		t.Errorf("with every fourth page changed: %+v", got)
	}
}
