package consensustest

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
)

func TestFileDiskKeepsFlushedCommands(t *testing.T) {
	path := filepath.Join(t.TempDir(), "disk")
	for i := range 3 {
		disk, err := OpenDisk(path)
		if err != nil {
			t.Fatal(err)
		}
		m := Open(disk)
		if got := m.Count("x"); got != i {
			t.Fatalf("%d commands, want %d", got, i)
		}
		_, err = m.Apply([]consensus.Entry{{Index: uint64(i + 1), Command: []byte("x")}})
		if err := errors.Join(err, m.Flush()); err != nil {
			t.Fatal(err)
		}
	}
}
