package partitionlog

import (
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// limitedFS allows only a few files to be open for writing.
type limitedFS struct {
	vfs.FS
	limit int64
	open  atomic.Int64
}

type countedFile struct {
	vfs.File
	fs *limitedFS
}

func (fs *limitedFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	if fs.open.Add(1) > fs.limit {
		return nil, syscall.EMFILE
	}
	f, err := fs.FS.OpenReadWrite(name, c, opts...)
	return countedFile{f, fs}, err
}

func (f countedFile) Close() error {
	f.fs.open.Add(-1)
	return f.File.Close()
}

func TestMorePartitionsThanDescriptors(t *testing.T) {
	s := openWith(t, Options{FS: &limitedFS{FS: vfs.NewMem(), limit: 8}, MaxOpenFiles: 8})
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range uint32(100) {
		p := cluster.PartitionID{Topic: 7, Index: i}
		must.OK(t, s.Create(p, 7))
		must.OK(t, s.Open(p, 1))
		l, err := s.Log(p)
		must.OK(t, err)
		wg.Go(func() {
			for k := range 3 {
				if _, err := l.Append(bg, []store.Record{rec(k)}); err != nil {
					t.Error(err)
				}
			}
			if got, err := l.Read(0, 10, 1<<20); len(got) != 3 {
				t.Errorf("partition %d has %d records: %v", i, len(got), err)
			}
		})
	}
}

func TestMoreStagedSegmentsThanDescriptors(t *testing.T) {
	src := openStore(t, vfs.NewMem(), 1)
	putEach(t, openPart(t, src), 0, 30)
	m, err := src.Manifest(part, nil)
	must.OK(t, err)
	st, err := openStore(t, &limitedFS{FS: vfs.NewMem(), limit: 4}, 1).Stage(bg, part, 11)
	must.OK(t, err)
	for _, f := range m.Files {
		must.OK(t, st.Write(f.Name, 0, content(t, src, f)))
		must.OK(t, st.SyncAndCompare(bg, f))
	}
	finalize(t, st, m)
}
