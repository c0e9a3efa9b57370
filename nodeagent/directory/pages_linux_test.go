package directory

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// verifiedTable stages and verifies the file "table", which has two whole blocks and a partial one.
func verifiedTable(t *testing.T) (*staging, store.File) {
	st := stagingIn(t, open(t, t.TempDir(), newNotes()))
	data := bytes.Repeat([]byte("row"), 2*store.BlockSize/3+10)
	want := store.File{Name: encodeName("table"), Size: cluster.Bytes(len(data)), Blocks: digestsOf(data)}
	must.OK(t, st.Write(want.Name, 0, data))
	must.OK(t, st.SyncAndCompare(t.Context(), want))
	return st, want
}

func TestI5ExpectedDigestsProveNothing(t *testing.T) {
	st, staged := verifiedTable(t)
	want := staged
	want.Blocks = []uint64{1, 2, staged.Blocks[2]}
	must.OK(t, st.WritePages(want.Name, extension.PagePatch{Blocks: want.Blocks[:2]}))
	if err := st.SyncAndCompare(t.Context(), want); cluster.ReasonOf(err) != cluster.ReasonCorrupt {
		t.Errorf("the comparison returned %v", err)
	}
	if got, _ := st.File(want.Name); !slices.Equal(got.Blocks, staged.Blocks) {
		t.Error("the staging does not report the digests on disk, so a block would not be fetched again")
	}
}

func TestPagesOutsideTheirBlocksAreRefused(t *testing.T) {
	st, want := verifiedTable(t)
	one, beyond := []uint64{1}, []store.Extent{{From: store.BlockSize, To: store.BlockSize + 1}}
	for _, patch := range []extension.PagePatch{
		{Offset: 1, Blocks: one}, {Offset: -store.BlockSize, Blocks: one}, {Offset: 2 * store.BlockSize, Blocks: one},
		{Blocks: one, Extents: beyond, Contents: []byte("x")}, {Blocks: one, Extents: []store.Extent{{To: 1}}},
	} {
		if err := st.WritePages(want.Name, patch); cluster.ReasonOf(err) != cluster.ReasonInvalid {
			t.Errorf("%+v: %v", patch, err)
		}
	}
	must.OK(t, st.SyncAndCompare(t.Context(), want))
}

func TestPageDigestsEndWithAnyChange(t *testing.T) {
	name := encodeName("table")
	for change, apply := range map[string]func(*staging) error{
		"patch":    func(st *staging) error { return st.Patch(name, 5, []byte("x")) },
		"truncate": func(st *staging) error { return st.Truncate(name, 5) },
		"remove":   func(st *staging) error { return st.Remove(name) },
		"another process": func(st *staging) error {
			return os.Chtimes(filepath.Join(st.data(), "table"), time.Time{}, time.Unix(1, 0))
		},
	} {
		st, _ := verifiedTable(t)
		if st.StagedPageDigests(name, 0, store.BlockSize) == nil {
			t.Fatal("a verified block has no page digests")
		}
		if must.OK(t, apply(st)); st.StagedPageDigests(name, 0, store.BlockSize) != nil {
			t.Errorf("%s: the page digests are still in use", change)
		}
	}
}

func TestThePageIndexIsBounded(t *testing.T) {
	b := must.Get(hashBlock(bytes.NewReader(make([]byte, store.BlockSize)), 0, true))
	var x pageIndex
	for i := range maxIndexedBlocks {
		x.put("large", i, b)
	}
	b.digest++
	digests := []uint64{b.digest}
	if x.put("large", 0, b); x.get("large", 0, digests) == nil || x.get("large", 1, digests) != nil {
		t.Error("a full index does not follow the digests of its blocks")
	}
	if x.put("other", 0, b); x.get("other", 0, digests) != nil {
		t.Error("the index exceeds its limit")
	}
	x.forget("large")
	if x.put("other", 0, b); x.get("other", 0, digests) == nil {
		t.Error("a removed file still counts")
	}
}
