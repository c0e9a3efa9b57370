package transfer

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// page is an in-memory Staging with one file that can be patched at any offset.
type page struct {
	store.Staging
	content []byte
}

func digestsOf(b []byte) (out []uint64) {
	for ; len(b) > 0; b = b[min(len(b), store.BlockSize):] {
		out = append(out, uint64(crc32.ChecksumIEEE(b[:min(len(b), store.BlockSize)])))
	}
	return out
}

func fileOf(b []byte) store.File {
	return store.File{Name: "page", Identity: "1", Size: cluster.Bytes(len(b)), Blocks: digestsOf(b)}
}

func (p *page) Yields() bool { return false }

func (p *page) Hurry(bool) {}

func (p *page) Files() []store.File { return []store.File{fileOf(p.content)} }

func (p *page) File(string) (store.File, bool) { return fileOf(p.content), true }

func (p *page) Truncate(_ string, size int64) error {
	p.content = p.content[:size]
	return nil
}

func (p *page) Write(_ string, off int64, b []byte) error {
	if off != int64(len(p.content)) {
		return fmt.Errorf("written at %d of %d", off, len(p.content))
	}
	p.content = append(p.content, b...)
	return nil
}

func (p *page) Patch(_ string, off int64, b []byte) error {
	copy(p.content[off:], b)
	return nil
}

func (p *page) SyncAndCompare(_ context.Context, want store.File) error {
	if fmt.Sprint(digestsOf(p.content)) != fmt.Sprint(want.Blocks) {
		return cluster.Errorf(cluster.ReasonCorrupt, "it differs")
	}
	return nil
}

// Only the differing blocks are copied again when a file changes in the middle, grows or shrinks.
func TestOnlyDifferingBlocksAreCopiedAgain(t *testing.T) {
	const block = store.BlockSize
	old := bytes.Repeat([]byte("0123456789abcdef"), 5*block/16)
	old = append(old, "the end"...)
	for name, tc := range map[string]struct {
		change func(b []byte) []byte
		want   cluster.Bytes
	}{
		"nothing":          {func(b []byte) []byte { return b }, 0},
		"two blocks apart": {func(b []byte) []byte { b[1], b[3*block] = 'x', 'x'; return b }, 2 * block},
		"its end":          {func(b []byte) []byte { b[5*block] = 'T'; return b }, 7},
		"longer":           {func(b []byte) []byte { b[block] = 'x'; return append(b, " is near"...) }, block + 15},
		"shorter":          {func(b []byte) []byte { return b[:2*block+1] }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			now := tc.change(bytes.Clone(old))
			source := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(now))
			}))
			defer source.Close()
			p := &page{content: bytes.Clone(old)}
			r := idleRun(&Mover{limiter: newPace(rate.Inf)})
			r.m.cfg = MoverConfig{Streams: 2, ProgressTimeout: time.Minute, Node: Node{
				HTTP: http.DefaultClient, BaseURL: func(a string) string { return a },
			}}
			r.link.address.Store(&source.URL)
			r.forgetStaged()
			r.useStaging(p)
			u := manifestUpdate{Manifest: store.Manifest{Files: []store.File{fileOf(now)}}}
			measured, err := r.files.applyManifest(t.Context(), u, 1)
			if err != nil || measured.Missing != tc.want {
				t.Errorf("%d bytes are missing, want %d: %v", measured.Missing, tc.want, err)
			}
			if n, err := r.files.pull(t.Context(), false); err != nil || n != tc.want {
				t.Errorf("%d bytes were copied, want %d: %v", n, tc.want, err)
			}
			if !bytes.Equal(p.content, now) {
				t.Error("the copy differs from its source")
			}
		})
	}
}
