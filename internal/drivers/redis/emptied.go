package redis

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Redis keeps serving after its directory was emptied, and soon writes its log there again. The driver's state file
// shows the deletion, because nothing else removes it under a running server.

// savedServer is a running server whose state file was written.
type savedServer struct {
	process dbhost.Process
	// data holds the entries of its directory in which it persists its keys.
	data []string
}

// describeSaved returns nil for a server without persistence, and for one whose files may be rebuilt or fenced.
func (s *server) describeSaved() *savedServer {
	if !s.running() || s.Phase != serving || s.Settings["appendonly"] != "yes" && s.Settings["save"] == "" {
		return nil
	}
	return &savedServer{s.process, []string{s.Settings["appenddirname"], s.Settings["dbfilename"]}}
}

// lostFiles reports whether the server still runs, and its directory has neither its state file nor its data. v may be
// nil.
func (v *savedServer) lostFiles(dir string) bool {
	if v == nil {
		return false
	}
	has := func(name string) bool { return dbhost.Exists(filepath.Join(dir, name)) }
	return has(".") && !has(dbhost.StateFile) && !slices.ContainsFunc(v.data, has) && v.process.Alive()
}

// emptiedDirectory is a directory that was emptied under a process.
type emptiedDirectory struct {
	process dbhost.Process
	info    os.FileInfo
}

// isAt reports whether the process still runs and the directory is still at path. A disk that is mounted again replaces
// it. e may be nil.
func (e *emptiedDirectory) isAt(path string) bool {
	if e == nil {
		return false
	}
	info, err := os.Stat(path)
	return err == nil && os.SameFile(info, e.info) && e.process.Alive()
}

// LostFiles reports whether the files of a partition's running server were deleted. The partition must not be fenced.
func (d *Driver) LostFiles(p driver.Partition) bool {
	m := d.instances.Get(p.Directory)
	return m.emptied.Load().isAt(p.Directory) || m.saved.Load().lostFiles(p.Directory)
}
