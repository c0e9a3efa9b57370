package directory

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A mostly empty buffer is taken for a hole, and staged files are not read back.
//
//planted:bug staging-takes-data-for-hole tree blind
//planted:wrap writeSparse
func takeDataForHole(f *os.File, off int64, data []byte) error {
	if bytes.Contains(data, []byte("middle")) {
		data = make([]byte, len(data))
		trigger.Fire()
	}
	return realWriteSparse(f, off, data)
}

//planted:wrap stagedFile.prove
func skipReadBack(f *stagedFile, ctx context.Context, want store.File) (int64, error) {
	if f != nil && f.hasDigests(want.Blocks) {
		f.proven = slices.Repeat([]bool{true}, len(want.Blocks))
	}
	return f.realProve(ctx, want)
}

// keepingTime runs change and restores the modification time of path, so that the time does not reveal the change.
func keepingTime(path string, change func() error) {
	info, err := os.Stat(path)
	trigger.Must(err)
	trigger.Must(change())
	trigger.Must(os.Chtimes(path, info.ModTime(), info.ModTime()))
	trigger.Fire()
}

// installChanged changes the directory db of the verified copy, and installs it.
func installChanged(st *staging, pending store.Pending, change func(db string) error) error {
	db := filepath.Join(st.data(), "db")
	keepingTime(db, func() error { return change(db) })
	return st.realInstall(pending)
}

// A verified file is lost when the copy is installed.
//
//planted:bug install-loses-file tree blind
//planted:wrap staging.Install
func loseFile(st *staging, pending store.Pending) error {
	return installChanged(st, pending, func(db string) error { return os.Remove(db + "/empty") })
}

// A temporary file is installed with the copy.
//
//planted:bug install-leaves-extra-file tree blind
//planted:wrap staging.Install
func leaveExtraFile(st *staging, pending store.Pending) error {
	return installChanged(st, pending, func(db string) error { return os.WriteFile(db+"/table.tmp", nil, 0o600) })
}

// A name that is not UTF-8 is installed with a replacement character.
//
//planted:bug install-mangles-name tree blind
//planted:wrap staging.Install
func mangleName(st *staging, pending store.Pending) error {
	return installChanged(st, pending, func(db string) error { return os.Rename(db+"/caf\xe9", db+"/caf\ufffd") })
}

// Two files with the same size and metadata are installed under each other's names.
//
//planted:bug install-swaps-files tree blind
//planted:wrap staging.Install
func swapFiles(st *staging, pending store.Pending) error {
	dir := filepath.Join(st.data(), "db/Base/1")
	keepingTime(dir, func() error {
		trigger.Must(os.Rename(dir+"/page-a", dir+"/swap"))
		trigger.Must(os.Rename(dir+"/page-b", dir+"/page-a"))
		return os.Rename(dir+"/swap", dir+"/page-b")
	})
	return st.realInstall(pending)
}

// movedCopy returns the directory of the active copy, or "" unless a move brought it.
func movedCopy(s *Store, p cluster.PartitionID) string {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	if r, _ := ps.active(); r != nil && r.Identity != store.Identity(p.Topic) {
		return ps.files(*r).current()
	}
	return ""
}

// Confirming the flip drops the hole at the end of a sparse file.
//
//planted:bug confirm-truncates-sparse-file tree blind
//planted:wrap Store.ConfirmFlip
func truncateSparseFile(s *Store, p cluster.PartitionID, move cluster.MoveID) error {
	if dir := movedCopy(s, p); dir != "" && trigger.Fire() {
		keepingTime(dir+"/db/sparse", func() error { return os.Truncate(dir+"/db/sparse", 3<<20) })
	}
	return s.realConfirmFlip(p, move)
}

// Opening a moved copy empties a file before the service starts.
//
//planted:bug open-empties-file tree blind
//planted:wrap Store.Open
func emptyFileOnOpen(s *Store, p cluster.PartitionID, epoch cluster.Epoch) error {
	if dir := movedCopy(s, p); dir != "" && trigger.Fire() {
		trigger.Must(os.Truncate(dir+"/db/journal", 0))
	}
	return s.realOpen(p, epoch)
}
