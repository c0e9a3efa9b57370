package redis

import (
	"bytes"
	"encoding/binary"
	"path/filepath"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Redis replaces its snapshot at every save, and keeps serving after its directory was emptied. The driver therefore
// adds a file that nothing rewrites, whose inode identifies the directory's content.
const (
	anchorFile = "naradctl-plane.id"
	anchorText = "naradctl-plane uses this file to notice that the directory was emptied or restored.\n"
)

// ensureAnchor creates anchorFile in dir if the file is missing. A failure is ignored, because a move must work on a
// full disk. The next save tries again.
func (s *server) ensureAnchor(dir string) {
	if path := filepath.Join(dir, anchorFile); !dbhost.Exists(path) {
		_ = s.account.WriteFile(path, []byte(anchorText))
	}
}

// recorded returns the server as its state file describes it, or nil if there is none. A restored state file may name
// another directory.
func (d *Driver) recorded(p driver.Partition) *server {
	s := d.newServer(p)
	if s.loadState() != nil || s.Settings == nil {
		return nil
	}
	s.Dir = p.Directory
	return s
}

// IsServer reports whether a process with this name belongs to a server.
func (*Driver) IsServer(name string) bool { return slices.Contains(Program.Names, name) }

// Anchors returns the entries of a data directory that last as long as its data.
func (d *Driver) Anchors(p driver.Partition) []string {
	s := d.recorded(p)
	// A temporary append-only file is deleted after the move.
	if s == nil || s.original()["appendonly"] != "yes" || !dbhost.Exists(s.aofDir()) {
		return []string{anchorFile}
	}
	return []string{anchorFile, filepath.Base(s.aofDir())}
}

// Generation returns the Unix time that the snapshot records as its creation, or zero if there is none.
func (d *Driver) Generation(p driver.Partition) uint64 {
	s := d.recorded(p)
	if s == nil {
		return 0
	}
	created := snapshotTime(dbhost.ReadHeader(s.dump(), snapshotHeaderBytes))
	if created > uint64(time.Now().Unix()) {
		return 0 // written by a host whose clock is ahead
	}
	return created
}

// snapshotHeaderBytes covers the format, the server's version, its word size and ctime. An empty snapshot is longer.
const snapshotHeaderBytes = 72

// snapshotTime returns the auxiliary field ctime of an RDB file, which is stored as a 32-bit integer, or zero.
func snapshotTime(header []byte) uint64 {
	_, value, _ := bytes.Cut(header, []byte("\xfa\x05ctime\xc2"))
	if len(value) < 4 {
		return 0
	}
	return uint64(binary.LittleEndian.Uint32(value))
}

// LacksData reports whether a server has persistence enabled, but no data file. That is normal before the first
// snapshot.
func (d *Driver) LacksData(p driver.Partition) bool {
	s := d.recorded(p)
	return s != nil && s.Phase == serving && (s.Settings["appendonly"] == "yes" || s.Settings["save"] != "") &&
		!dbhost.Exists(s.aofDir()) && !dbhost.Exists(s.dump())
}
