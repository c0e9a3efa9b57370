package etcdraft_test

import (
	"bytes"
	"path/filepath"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// After a failed sync, the next process may still read the batch from the page cache. It treats what it reads as
// durable, so the batch must survive a power cut. The disk and page cache are real.
func TestReadAfterAFailedSync(t *testing.T) {
	thin := mounts.NewThin(t)
	dir := filepath.Join(thin.Dir, "wal")
	open := func() etcdraft.LogStore {
		t.Helper()
		s, err := etcdraft.OpenWAL(dir, 1)
		must.OK(t, err)
		return s
	}
	last := func(s etcdraft.LogStore) uint64 {
		t.Helper()
		i, err := s.LastIndex()
		must.OK(t, err)
		return i
	}
	end := func(s etcdraft.LogStore) {
		t.Helper()
		must.OK(t, s.Close())
	}
	s := newWAL(t, dir)
	save := func(index uint64, size int) error {
		return s.Save(&raftpb.HardState{Term: new(uint64(1)), Vote: new(uint64(1)), Commit: new(uint64(1))},
			[]*raftpb.Entry{{Term: new(uint64(1)), Index: new(index), Data: bytes.Repeat([]byte("x"), size)}})
	}
	must.OK(t, save(2, 100))
	thin.Fill()
	if err := save(3, 50<<10); err == nil {
		t.Fatal("a batch was saved that the disk could not take")
	}
	thin.Free()
	end(s)

	s = open()
	read := last(s)
	end(s)
	thin.PowerCut()
	s = open()
	defer end(s)
	if got := last(s); got != read || read != 3 {
		t.Fatalf("the log ends at %d after a power cut, the process before had read up to %d", got, read)
	}
}
