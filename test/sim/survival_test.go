package sim

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestAChecksumIsNotTakenForAKey(t *testing.T) {
	const checksum, word = "<8>\x00", "\x7b\x00\x00\x01"
	frame := checksum + word + string(make([]byte, 16)) + "\x03\x00\x00\x00<9>" + string(make([]byte, 100))
	path := filepath.Join(t.TempDir(), "segment")
	if err := os.WriteFile(path, []byte(frame), 0o600); err != nil {
		t.Fatal(err)
	}
	found := keySet{}
	if err := findKeys(vfs.Default, path, found); err != nil || !maps.Equal(found, keySet{"<9>": true}) {
		t.Errorf("found %v, %v; want only <9>", found, err)
	}
}
