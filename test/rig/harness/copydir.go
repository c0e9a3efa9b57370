package harness

import (
	"io/fs"
	"os"
	"slices"
)

// CopyDir copies a daemon's directory as os.CopyFS does. It omits sockets, such as the one that a killed agent leaves.
func CopyDir(to, from string) error { return os.CopyFS(to, withoutSockets{os.DirFS(from)}) }

// withoutSockets hides sockets from directory listings.
type withoutSockets struct{ fs.FS }

func (w withoutSockets) ReadDir(name string) ([]fs.DirEntry, error) {
	entries, err := fs.ReadDir(w.FS, name)
	return slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Type() == fs.ModeSocket }), err
}

func (w withoutSockets) ReadLink(name string) (string, error) { return fs.ReadLink(w.FS, name) }

func (w withoutSockets) Lstat(name string) (fs.FileInfo, error) { return fs.Lstat(w.FS, name) }
