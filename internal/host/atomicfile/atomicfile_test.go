package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestWritingOverAnExistingFile(t *testing.T) {
	for name, c := range map[string]struct {
		write   func(path string, data []byte, mode fs.FileMode) error
		err     error
		content string
		mode    fs.FileMode
	}{
		"Create":  {Create, fs.ErrExist, "old", 0o640},
		"Replace": {Replace, nil, "new", 0o644},
		"Rewrite": {Rewrite, nil, "new", 0o640},
		"ReplaceState": {func(p string, b []byte, _ fs.FileMode) error { return ReplaceState(p, b) }, nil,
			"new", 0o600},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, "file")
		if err := Create(path, []byte("old"), 0o640); err != nil {
			t.Fatal(err)
		}
		if err := c.write(path, []byte("new"), 0o644); !errors.Is(err, c.err) {
			t.Errorf("%s: %v, want %v", name, err, c.err)
		}
		content, readErr := os.ReadFile(path)
		info, statErr := os.Stat(path)
		entries, listErr := os.ReadDir(dir)
		if err := errors.Join(readErr, statErr, listErr); err != nil {
			t.Fatal(err)
		}
		if string(content) != c.content || info.Mode() != c.mode || len(entries) != 1 {
			t.Errorf("%s left %q with mode %v and %d files, want %q with %v and one file",
				name, content, info.Mode(), len(entries), c.content, c.mode)
		}
	}
}
