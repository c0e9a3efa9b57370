package partitionlog

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// fullFS simulates a full disk. While full is set, it writes only half of each write and creates no files, which makes
// truncation fail too.
type fullFS struct {
	vfs.FS
	full bool
}

func (f *fullFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f.full {
		return nil, syscall.ENOSPC
	}
	return f.FS.Create(name, c)
}

func (f *fullFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name, c, o...)
	if err != nil {
		return nil, err
	}
	return &fullFile{file, f}, nil
}

type fullFile struct {
	vfs.File
	fs *fullFS
}

func (f *fullFile) WriteAt(b []byte, at int64) (int, error) {
	if !f.fs.full {
		return f.File.WriteAt(b, at)
	}
	n, err := f.File.WriteAt(b[:len(b)/2], at)
	return n, errors.Join(err, syscall.ENOSPC)
}

// On a full disk, both a write and the truncation after it fail. Once space is freed, the file is reloaded from disk
// and staging completes.
func TestStagingResumesAfterAFullDisk(t *testing.T) {
	ctx, p := context.Background(), cluster.PartitionID{Topic: 7}
	fs := &fullFS{FS: vfs.NewMem()}
	s := openStore(t, fs, 0)
	var frames []byte
	for i := range 20 {
		frames = appendFrame(frames, cluster.Offset(i), &store.Record{
			Time: 1, Key: []byte("k"), Value: make([]byte, 50),
		})
	}
	st, err := s.Stage(ctx, p, 9)
	must.OK(t, err)
	name, cut := segmentName(0), len(frames)/2
	must.OK(t, st.Write(name, 0, frames[:cut]))
	fs.full = true
	if err := st.Write(name, int64(cut), frames[cut:]); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("a write to a full disk: %v", err)
	}
	// Retry with a shorter write.
	if err := st.Write(name, int64(cut), slices.Clip(frames[cut:cut+len(frames)/20])); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("a write to a full disk: %v", err)
	}
	fs.full = false
	must.OK(t, st.Truncate(name, 0))
	must.OK(t, st.Write(name, 0, frames))
	file := st.Files()[0]
	m := store.Manifest{
		LEO: 20, HWM: 20, Files: []store.File{{Name: name, Size: cluster.Bytes(len(frames)), Blocks: file.Blocks}},
	}
	if _, err := st.Finalize(ctx, m); err != nil {
		t.Errorf("the staged copy is not whole: %v", err)
	}
	must.OK(t, st.Close())
}

// Corruption is detected at any position in a block, although blocks are read back in several steps.
func TestStagedBytesThatChangeOnDiskAreFound(t *testing.T) {
	var frames []byte
	for i := range 20 {
		frames = appendFrame(frames, cluster.Offset(i), &store.Record{Time: 1, Value: make([]byte, store.BlockSize/16)})
	}
	for _, at := range []int{100, rehashStep + 100, store.BlockSize - 1, store.BlockSize + 100, len(frames) - 1} {
		ctx, fs := context.Background(), vfs.NewMem()
		s := openStore(t, fs, 0)
		st, err := s.Stage(ctx, cluster.PartitionID{Topic: 7}, 9)
		if err == nil {
			err = st.Write(segmentName(0), 0, frames)
		}
		must.OK(t, err)
		file := st.Files()[0]
		f, err := fs.OpenReadWrite(st.(*staging).file(file.Name).path, vfs.WriteCategoryUnspecified)
		if err == nil {
			_, err = f.WriteAt([]byte{frames[at] + 1}, int64(at))
		}
		must.OK(t, errors.Join(err, f.Close()))
		if err := st.SyncAndCompare(ctx, file); cluster.ReasonOf(err) != cluster.ReasonCorrupt {
			t.Errorf("byte %d has changed: %v, want CORRUPT", at, err)
		}
	}
}
