//go:build linux

package transfer_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/move"
)

// settle waits until the source trusts the timestamps of all files that exist now.
func settle(t *testing.T) {
	start := time.Now()
	eventually.Holds(t, "the files have settled", func() bool { return time.Since(start) > 1100*time.Millisecond })
}

// onceBefore calls fn before the destination first enters a phase.
func (r *treeRig) onceBefore(phase move.Phase, fn func()) {
	once := sync.OnceFunc(fn)
	r.b.beforeEach(func(step string) error {
		if step == phase.String() {
			once()
		}
		return nil
	})
}

// The destination sets the metadata of settled files before the freeze, and must undo it for those that change.
func TestSettledTreesEqualTheirFrozenSource(t *testing.T) {
	need.Slow(t)
	rng := rand.New(rand.NewPCG(7, 2))
	rigs := make([]*treeRig, 10)
	for i := range rigs {
		rigs[i] = newTreeRig(t)
		mutate(rng, rigs[i].dir(rigs[i].a), 100)
	}
	settle(t)
	for _, r := range rigs {
		root, passes := r.dir(r.a), 0
		rng := rand.New(rand.NewPCG(rng.Uint64(), 3))
		r.b.beforeEach(func(step string) error {
			if step == move.Measuring.String() && passes < 2 || step == move.Preparing.String() &&
				r.driver.freezes.Load() == 0 {
				passes++
				mutate(rng, root, 8)
			}
			return nil
		})
		r.moveDespiteSuspicion()
		r.compare()
		if n := r.driver.freezes.Load(); n != 1 {
			t.Errorf("the source was frozen %d times, want once", n)
		}
	}
}

func (r *treeRig) writeSettledFiles(n int) {
	root := r.dir(r.a)
	must.OK(r.t, os.Mkdir(filepath.Join(root, "sub"), 0o755))
	for i := range n {
		must.OK(r.t, os.WriteFile(filepath.Join(root, "sub", fmt.Sprint(i)), fmt.Append(nil, i), 0o444))
	}
	settle(r.t)
}

func TestFreezeLeavesUnchangedFilesAlone(t *testing.T) {
	need.Slow(t)
	r := newTreeRig(t)
	r.writeSettledFiles(1500)
	changeTimes := func() map[string]fstree.Time {
		times := map[string]fstree.Time{}
		err := fstree.Walk(filepath.Join(r.dir(r.b), "sub"), nil, func(path string, info fstree.Info) error {
			times[path] = info.ChangeTime
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		return times
	}
	before := make(chan map[string]fstree.Time, 1)
	r.onceBefore(move.Preparing, func() { before <- changeTimes() })
	if read := r.p.record(r.move()).Stats.FrozenReadBytes; read > 1000 {
		t.Errorf("the freeze copied and verified %d bytes", read)
	}
	r.compare()
	was := <-before
	for path, now := range changeTimes() {
		if now != was[path] {
			t.Fatalf("%s was modified during the freeze", path)
		}
	}
}

func TestStagedFileRemovedAfterItsVerificationIsCopiedAgain(t *testing.T) {
	r := newTreeRig(t)
	r.writeSettledFiles(3)
	r.onceBefore(move.Verifying, func() {
		if err := os.Remove(filepath.Join(r.dir(r.b), "sub", "1")); err != nil {
			t.Error(err)
		}
	})
	r.move()
	r.compare()
}

func TestWriterOfAnOldFileBlocksTheFreezeOfALargeTree(t *testing.T) {
	r := newTreeRig(t)
	writer, err := os.OpenFile(filepath.Join(r.dir(r.a), "keep"), os.O_WRONLY, 0)
	must.OK(t, err)
	defer writer.Close()
	r.writeSettledFiles(1500)
	r.p.setTarget(r.id, "b")
	eventually.Holds(t, "the writer is named", func() bool {
		return strings.Contains(progressOf(r.b, r.id).LastError, "has keep open for writing")
	})
}

func TestManifestsListOnlyChanges(t *testing.T) {
	r := newTreeRig(t)
	r.writeSettledFiles(500)
	r.b.beforeEach(func(string) error { return context.Canceled }) // the test acts as the destination
	ref := &nodev1.MoveRef{TopicId: uint64(r.id.Topic), MoveId: uint64(r.p.setTarget(r.id, "b"))}
	first, err := r.a.source.Begin(t.Context(), &nodev1.BeginRequest{Move: ref, Destination: "b", FullMetadata: true})
	must.OK(t, err)
	must.OK(t, os.Remove(filepath.Join(r.dir(r.a), "keep")))
	req := &nodev1.ManifestRequest{Move: ref, Base: first.GetManifest().GetChecksum()}
	next, err := r.a.source.Manifest(t.Context(), req)
	must.OK(t, err)
	if m := next.GetManifest(); proto.Size(m) > 200 || !slices.Equal(m.GetRemoved(), []string{"=keep"}) {
		t.Errorf("got %d bytes that remove %q", proto.Size(m), m.GetRemoved())
	}
	// A destination that lost this response asks again with the old base.
	next, err = r.a.source.Manifest(t.Context(), req)
	must.OK(t, err)
	if m := next.GetManifest(); m.GetBase() != 0 || len(m.GetFiles()) < 500 {
		t.Errorf("got %d files on base %d, want a complete manifest", len(m.GetFiles()), m.GetBase())
	}
}

func TestScatteredWritesTransferOnlyTheirPages(t *testing.T) {
	const size = 24<<20 + 100
	r := newTreeRig(t)
	path := filepath.Join(r.dir(r.a), "table")
	content := bytes.Repeat([]byte{1}, size)
	must.OK(t, os.WriteFile(path, content, 0o600))
	r.onceBefore(move.Preparing, func() {
		for at := 50; at < size; at += 512 << 10 {
			content[at]++
		}
		if err := os.WriteFile(path, append(content, "more"...), 0o600); err != nil {
			t.Error(err)
		}
	})
	if sent := r.p.record(r.move()).Stats.Bytes; sent > size+1<<20 {
		t.Errorf("%d bytes were sent again for 49 changed pages", sent-size)
	}
	r.compare()
}
