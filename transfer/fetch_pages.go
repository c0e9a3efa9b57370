package transfer

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/extension"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Random writes touch almost every block of a database file, but few of its pages. For blocks that may differ, the
// destination sends a digest of each page and receives only the pages that do. Block digests still verify the result.

const (
	pageSize = extension.PageSize
	// maxPageRange is the largest range that one request compares.
	maxPageRange = 4 * store.BlockSize
	// pageWindow is how much the source reads at a time, so that it hashes from the CPU cache.
	pageWindow = 256 << 10
)

// pageRange is a run of whole blocks in a staged file that one request compares.
type pageRange struct {
	file *store.File
	span
}

// pageRanges splits the whole blocks of s into requests. s must start at a block boundary.
func (r *round) pageRanges(f *store.File, s span) (ranges []pageRange) {
	step := int64(maxPageRange)
	if r.throttled() {
		step = store.BlockSize
	}
	end := s.to / store.BlockSize * store.BlockSize
	for at := s.from; at < end; at += step {
		ranges = append(ranges, pageRange{f, span{at, min(at+step, end)}})
	}
	return ranges
}

// patchPages fetches differing pages from an older source without page streams, with one request per range of whole
// blocks. Afterwards, a job's differing ranges hold at most a partial last block.
func (r *round) patchPages(ctx context.Context, jobs []job) error {
	var ranges []pageRange
	for i, j := range jobs {
		jobs[i].differing = nil
		for _, s := range j.differing {
			ranges = append(ranges, r.pageRanges(j.file, s)...)
			if partial := s.to % store.BlockSize; partial > 0 {
				jobs[i].differing = []span{{s.to - partial, s.to}}
			}
		}
	}
	return inParallel(ctx, r.m.requests(), ranges, r.patchRange)
}

var pageBuffers = sync.Pool{New: func() any { return new([maxPageRange]byte) }}

func (r *round) patchRange(ctx context.Context, p pageRange) error {
	buf := pageBuffers.Get().(*[maxPageRange]byte)
	defer pageBuffers.Put(buf)
	data := buf[:p.to-p.from]
	fetch := func() ([]store.Extent, error) { return r.fetchPages(ctx, p, data) }
	err := r.tree.Edit(p.file.Name, p.from, data, fetch)
	if errors.Is(err, errGone) && !r.frozen {
		err = nil
		r.noteGone(p.file)
	}
	if err != nil {
		return fmt.Errorf("update %s at %d: %w", p.file.Name, p.from, err)
	}
	r.meter.steps.Add(1)
	return nil
}

func (r *round) noteGone(f *store.File) {
	r.Lock()
	defer r.Unlock()
	if r.gone == nil {
		r.gone = map[*store.File]bool{}
	}
	r.gone[f] = true
}

// fetchPages makes data equal to the source's range, and returns the parts that it changed.
func (r *round) fetchPages(ctx context.Context, p pageRange, data []byte) (changed []store.Extent, err error) {
	req := &nodev1.ReadChangedPagesRequest{
		Move: moveRef(r.p, r.move), Incarnation: uint64(r.incarnation), Offset: uint64(p.from),
		File: &nodev1.ManifestFile{Name: p.file.Name, Identity: p.file.Identity}, Paced: r.link.pacing.Paced(),
		PageDigests: appendPageDigests(nil, data),
	}
	w := r.watch(ctx)
	defer w.close()
	res, err := askWatched(w, peer.ReadChangedPages, req)
	if err != nil {
		return nil, err
	}
	if res.GetGone() {
		return nil, errGone
	}
	n, ok := pageBytes(p.span, res.GetPages())
	if !ok || n != int64(len(res.GetContents())) {
		return nil, errors.New("the source returned pages that were not requested")
	}
	if err := r.admitAll(ctx, int(n)); err != nil {
		return nil, err
	}
	w.staged(int(n))
	return overlay(data, res), nil
}
