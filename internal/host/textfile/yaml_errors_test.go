package textfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestUnknownKeysAreNamedOnOneLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store.yaml")
	if err := os.WriteFile(path, []byte("strt: a\nstp: b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	err := DecodeYAML(path, new(struct{ Start string }))
	if err == nil || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), "; line 2: field stp") {
		t.Errorf("got %q", err)
	}
}
