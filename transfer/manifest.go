package transfer

import (
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/delta"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// After the first manifest of a directory tree, the source sends only the files that have changed. The destination
// rebuilds the complete list and verifies it against a checksum.

var fileOrder = delta.Order[store.File, string]{
	Key: func(f *store.File) string { return f.Name }, Compare: strings.Compare,
}

func compareNames(a, b store.File) int { return strings.Compare(a.Name, b.Name) }

func sameFile(a, b *store.File) bool {
	return a.Identity == b.Identity && a.Size == b.Size && a.Sealed == b.Sealed &&
		slices.Equal(a.Blocks, b.Blocks) && slices.Equal(a.Holes, b.Holes)
}

// checksumOf covers the names, sizes and digests of files. It is never zero.
func checksumOf(files []store.File) uint64 {
	var hash xxh3.Hasher
	var buf []byte
	for i := range files {
		f := &files[i]
		buf = append(append(buf[:0], f.Name...), 0)
		buf = append(append(buf, f.Identity...), 0)
		buf = strconv.AppendBool(buf, f.Sealed)
		for _, n := range [...]uint64{uint64(f.Size), uint64(len(f.Blocks)), uint64(len(f.Holes))} {
			buf = binary.AppendUvarint(buf, n)
		}
		for _, digest := range f.Blocks {
			buf = binary.LittleEndian.AppendUint64(buf, digest)
		}
		for _, h := range f.Holes {
			buf = binary.AppendVarint(binary.AppendVarint(buf, h.From), h.To)
		}
		_, _ = hash.Write(buf) // never fails
	}
	return max(hash.Sum64(), 1)
}

// fileList is the files of a manifest, sorted by name. Only the list of a tree has a checksum.
type fileList struct {
	files    []store.File
	checksum uint64
}

// publish makes m the manifest that reads are checked against, and encodes it. If base is the checksum of the
// previously published manifest, only the difference is encoded.
func (o *outbound) publish(m store.Manifest, base uint64) *nodev1.PartitionManifest {
	o.heap.Set(len(m.Files))
	next := &fileList{files: m.Files}
	if !slices.IsSortedFunc(m.Files, compareNames) {
		next.files = slices.SortedFunc(slices.Values(m.Files), compareNames)
	} else if m.Tree != nil {
		next.checksum = checksumOf(m.Files)
	}
	var removed []string
	if last := o.published.Swap(next); last != nil && base != 0 && last.checksum == base && next.checksum != 0 {
		m.Files, removed = fileOrder.Diff(last.files, next.files, sameFile)
	} else {
		base = 0
	}
	out := manifestToProto(m)
	out.Checksum, out.Base, out.Removed = next.checksum, base, removed
	return out
}

// file returns a file of the published manifest.
func (o *outbound) file(name string) (store.File, bool) {
	if list := o.published.Load(); list != nil {
		if i, ok := fileOrder.Find(list.files, name); ok {
			return list.files[i], true
		}
	}
	return store.File{}, false
}

// manifestUpdate is a manifest that the destination has received.
type manifestUpdate struct {
	store.Manifest
	checksum uint64
	// If incremental is set, changed and removed are the difference from the adopted manifest.
	incremental bool
	changed     []store.File
	removed     []string
}

// receive decodes a manifest, and completes it if it is a difference from the adopted one.
func (c *stagedCopy) receive(message *nodev1.PartitionManifest) (u manifestUpdate, err error) {
	base := c.checksum
	c.checksum = 0 // stays zero until the update is adopted, so that any failure leads to a complete manifest
	if u.Manifest, err = manifestFromProto(message); err != nil {
		return u, err
	}
	u.checksum, u.incremental = message.GetChecksum(), message.GetBase() != 0
	if !u.incremental {
		return u, nil
	}
	u.changed, u.removed = u.Files, message.GetRemoved()
	u.Files = fileOrder.Apply(c.manifest.Files, u.changed, u.removed)
	if message.GetBase() != base || checksumOf(u.Files) != u.checksum {
		return u, cluster.Errorf(cluster.ReasonCorrupt, "manifest: the changes do not apply to the previous manifest")
	}
	return u, nil
}
