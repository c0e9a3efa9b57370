package transfer

import (
	"context"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A manifest does not show how far a copy lags behind files that are rewritten in place: files that clients are writing
// to have no digests, and one changed page makes a whole block differ. So each measurement of a tree ends with a
// survey, which compares these files page by page. Only the freeze's manifest proves them equal.

// surveyResult is the result of a survey.
type surveyResult struct {
	// compared is the length of the ranges that may have changed, and changed is that of the pages that did.
	compared, changed cluster.Bytes
	// listed is how much of compared the manifest's digests showed as differing.
	listed cluster.Bytes
	// patched means that the survey has also copied the changed pages.
	patched bool
}

// undigestedRanges returns the staged ranges of the files that have no digests, without the source's holes.
func (r *round) undigestedRanges() (ranges []streamRange) {
	for i := range r.manifest.Files {
		f := &r.manifest.Files[i]
		if f.Blocks != nil || f.Sealed {
			continue
		}
		staged, _ := r.staging.File(f.Name)
		at, end := int64(0), int64(staged.Size)
		for _, h := range append(slices.Clip(f.Holes), store.Hole{From: end}) {
			ranges = append(ranges, r.streamRanges(f, span{at, min(h.From, end)})...)
			at = h.To
		}
	}
	return ranges
}

// survey counts the pages that differ, and schedules their blocks for the next pass.
func (r *round) survey(ctx context.Context, lanes int) (out surveyResult, _ error) {
	ranges := r.undigestedRanges()
	if r.pages == nil {
		return r.refresh(ctx, ranges)
	}
	for i := range r.pending {
		if f := &r.pending[i]; f.Size > maxSmallFile {
			for _, s := range r.differing[f.Name] {
				ranges = append(ranges, r.streamRanges(f, s)...)
				out.listed += cluster.Bytes(s.to - s.from)
			}
		}
	}
	found := map[streamRange][]uint32{}
	err := inParallel(ctx, lanes, splitRanges(ranges, lanes), func(ctx context.Context, ranges []streamRange) error {
		return r.stream(ctx, ranges, false, func(p streamRange, res *nodev1.ReadChangedPagesResponse) error {
			r.Lock()
			defer r.Unlock()
			found[p] = res.GetPages()
			return nil
		})
	})
	if err != nil {
		return out, err
	}
	var outdated []store.File
	for _, p := range ranges {
		n, _ := pageBytes(p.span, found[p]) // the stream has validated them
		if n > 0 && p.file.Size <= maxSmallFile {
			n = p.to - p.from // it is fetched whole
		}
		out.compared += cluster.Bytes(p.to - p.from)
		out.changed += cluster.Bytes(n)
		if n == 0 || p.file.Blocks != nil {
			continue
		}
		spans := r.differing[p.file.Name]
		if spans == nil {
			outdated = append(outdated, *p.file)
		}
		r.differing[p.file.Name] = appendBlocks(spans, p.span, found[p])
	}
	r.pending = fileOrder.Apply(r.pending, outdated, nil)
	return out, nil
}

// appendBlocks extends spans by the blocks that hold some pages of a range.
func appendBlocks(spans []span, of span, pages []uint32) []span {
	for _, page := range pages {
		from := of.from + int64(page)*pageSize/store.BlockSize*store.BlockSize
		to := min(from+store.BlockSize, of.to)
		if last := len(spans) - 1; last >= 0 && spans[last].to >= from {
			spans[last].to = to
		} else {
			spans = append(spans, span{from, to})
		}
	}
	return spans
}

// refresh replaces survey for an older source, which cannot compare pages without sending them. It patches the changed
// pages, and reports their size as the lag, because about as many pages change again in the meantime.
func (r *round) refresh(ctx context.Context, ranges []streamRange) (out surveyResult, err error) {
	var whole []pageRange
	for _, p := range ranges {
		if p.to%store.BlockSize == 0 && r.batches {
			whole = append(whole, p.pageRange)
			out.compared += cluster.Bytes(p.to - p.from)
		}
	}
	before := r.meter.passBytes.Load()
	err = inParallel(ctx, r.m.requests(), whole, r.patchRange)
	out.changed, out.patched = cluster.Bytes(r.meter.passBytes.Swap(before)-before), true
	return out, err
}
