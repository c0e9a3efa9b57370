package transfer

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file is the destination's side of page streams. See source_pagestream.go for the protocol.

const (
	// Ranges are spread over concurrent requests, which share the hashing and each have their own TCP window. A request
	// covers minStreamBytes to maxStreamBytes, so reading its ranges takes much longer than its round trip.
	minStreamBytes = 8 << 20
	maxStreamBytes = 256 << 20
	// maxStreamRanges bounds the ranges of one request.
	maxStreamRanges = 4096
	// streamFraming is an upper bound on the encoded size of a range, apart from its file's name and its digests.
	streamFraming = 128
)

// streamRange is one range of a page stream.
type streamRange struct {
	pageRange
	// appended means that the range follows the staged bytes, and therefore has no digests.
	appended bool
}

// probePageStreams finds out whether an incarnation of the source supports page streams.
func (c *fileCopy) probePageStreams(ctx context.Context) error {
	pages := c.optional.Pages
	if c.probed != c.incarnation && pages != nil && c.batches {
		w := c.watch(ctx)
		defer w.close()
		body, err := c.openPageStream(w, nil, false)
		if status, ok := errors.AsType[*statusError](err); ok && status.code == http.StatusNotFound {
			c.streams = false
		} else if err != nil {
			return fmt.Errorf("ask %s for its features: %w", c.sourceID, err)
		} else {
			_ = body.Close() // it is empty
			c.streams = true
		}
		c.probed = c.incarnation
	}
	if c.pages = nil; c.streams && c.batches {
		c.pages = pages
	}
	return nil
}

// streamRanges splits staged bytes into ranges of whole blocks, and one of a partial last block. s must start at a
// block boundary.
func (r *round) streamRanges(f *store.File, s span) (ranges []streamRange) {
	for _, p := range r.pageRanges(f, s) {
		ranges = append(ranges, streamRange{pageRange: p})
	}
	if partial := s.to % store.BlockSize; partial > 0 && s.from < s.to {
		ranges = append(ranges, streamRange{pageRange: pageRange{f, span{s.to - partial, s.to}}})
	}
	return ranges
}

// splitRanges groups ranges into at least the given number of requests, unless those would be small. An appended range
// stays behind the preceding one of its file, because they must be applied in order.
func splitRanges(ranges []streamRange, lanes int) (requests [][]streamRange) {
	var total, size, encoded int64
	for _, p := range ranges {
		total += p.to - p.from
	}
	limit, start := min(max(total/int64(lanes)+1, minStreamBytes), maxStreamBytes), 0
	for i, p := range ranges {
		full := size >= limit || encoded >= maxStreamRequest/2 || i-start >= maxStreamRanges-1
		if full && !(p.appended && p.file == ranges[i-1].file) {
			requests = append(requests, ranges[start:i])
			start, size, encoded = i, 0, 0
		}
		size += p.to - p.from
		encoded += int64(streamFraming + len(p.file.Name) + len(p.file.Identity))
	}
	if start < len(ranges) {
		requests = append(requests, ranges[start:])
	}
	return requests
}

// streamPages fetches the differing pages of the jobs' files, and appended data of at most maxPageRange per file. It
// removes the fetched ranges from the jobs.
func (r *round) streamPages(ctx context.Context, jobs []job) error {
	var ranges []streamRange
	locks := map[*store.File]*sync.RWMutex{}
	for i, j := range jobs {
		locks[j.file] = new(sync.RWMutex)
		for _, s := range j.differing {
			ranges = append(ranges, r.streamRanges(j.file, s)...)
		}
		jobs[i].differing = nil
		rest := span{j.have, int64(j.file.Size)}
		n := rest.to - rest.from
		if n > 0 && n <= maxPageRange && int64(j.file.DataFrom(cluster.Bytes(j.have))) == n && !r.throttled() {
			ranges = append(ranges, streamRange{pageRange{j.file, rest}, true})
			jobs[i].have = rest.to
		}
	}
	r.lookUpPages(ranges)
	return inParallel(ctx, r.m.requests(), splitRanges(ranges, r.m.requests()),
		func(ctx context.Context, ranges []streamRange) error {
			return r.stream(ctx, ranges, true, func(p streamRange, res *nodev1.ReadChangedPagesResponse) error {
				return r.applyPages(ctx, p, res, locks[p.file])
			})
		})
}

// lookUpPages sets knownPages, before any of the ranges is written. Outside a freeze, the ranges are read instead,
// which also finds damage to the staged copy while a repair costs clients nothing.
func (r *round) lookUpPages(ranges []streamRange) {
	r.knownPages = map[streamRange][]uint64{}
	for _, p := range ranges {
		if r.frozen && !p.appended {
			r.knownPages[p] = r.pages.StagedPageDigests(p.file.Name, p.from, p.to)
		}
	}
}

// rangeSink consumes the response for one range.
type rangeSink func(streamRange, *nodev1.ReadChangedPagesResponse) error

// sinkError wraps an error on this node, which another request would not fix.
type sinkError struct{ error }

// stream compares ranges with the source in one request. After a failure it resumes at the same range, for as long as
// it makes progress.
func (r *round) stream(ctx context.Context, ranges []streamRange, contents bool, sink rangeSink) error {
	encoded := make([][]byte, len(ranges))
	for i, p := range ranges {
		var err error
		if encoded[i], err = r.encodeRange(ctx, p); err != nil {
			return fmt.Errorf("read staged %s at %d: %w", p.file.Name, p.from, err)
		}
		r.meter.steps.Add(1)
	}
	for tries := 0; ; {
		done, err := r.streamOnce(ctx, ranges, slices.Concat(encoded...), contents, sink)
		if err == nil {
			return nil
		}
		if ranges, encoded = ranges[done:], encoded[done:]; done > 0 {
			tries = 0
		}
		tries++
		local, isLocal := errors.AsType[sinkError](err)
		if isLocal {
			err = local.error
		}
		if isLocal || tries >= fetchAttempts || ctx.Err() != nil || permanent(err) {
			return fmt.Errorf("update %s at %d: %w", ranges[0].file.Name, ranges[0].from, err)
		}
		if err := sleep(ctx, r.m.cfg.Runtime, fetchBackoff<<tries); err != nil {
			return err
		}
	}
}

// encodeRange returns the request for a range of a staged file.
func (r *round) encodeRange(ctx context.Context, p streamRange) ([]byte, error) {
	if known := r.knownPages[p]; known != nil {
		return r.encodeDigests(p.pageRange, known)
	}
	buf := buffers.Get().(*[bufferSize]byte)
	defer buffers.Put(buf)
	var digests []uint64
	for at := p.from; at < p.to && !p.appended; at += bufferSize {
		window := buf[:min(bufferSize, p.to-at)]
		if err := r.pages.ReadStaged(p.file.Name, at, window); err != nil {
			return nil, err
		}
		digests = appendPageDigests(digests, window)
	}
	request, err := r.encodeDigests(p.pageRange, digests)
	return request, errors.Join(err, ctx.Err())
}

// encodeDigests returns the request for a range whose pages have the given digests.
func (r *round) encodeDigests(p pageRange, digests []uint64) ([]byte, error) {
	var out bytes.Buffer
	_, err := protodelim.MarshalTo(&out, &nodev1.ReadChangedPagesRequest{
		Move: moveRef(r.p, r.move), Incarnation: uint64(r.incarnation), Offset: uint64(p.from),
		File:  &nodev1.ManifestFile{Name: p.file.Name, Identity: p.file.Identity, Size: uint64(p.to)},
		Paced: r.link.pacing.Paced(), PageDigests: digests,
	})
	return out.Bytes(), err
}

func appendPageDigests(digests []uint64, data []byte) []uint64 {
	for page := range slices.Chunk(data, pageSize) {
		digests = append(digests, xxh3.Hash(page))
	}
	return digests
}

// streamOnce makes one request, and returns how many ranges the sink has consumed.
func (r *round) streamOnce(
	ctx context.Context, ranges []streamRange, request []byte, contents bool, sink rangeSink,
) (done int, _ error) {
	w := r.watch(ctx)
	defer w.close()
	body, err := r.openPageStream(w, request, contents)
	if err != nil {
		return 0, err
	}
	defer body.Close()
	in := bufio.NewReaderSize(body, 32<<10)
	for i, p := range ranges {
		res := new(nodev1.ReadChangedPagesResponse)
		if err := (protodelim.UnmarshalOptions{MaxSize: 2 * maxPageRange}).UnmarshalFrom(in, res); err != nil {
			return i, orCause(w.ctx, err)
		}
		if n, ok := pageBytes(p.span, res.GetPages()); !ok || contents && n != int64(len(res.GetContents())) ||
			p.appended && n != p.to-p.from && !(res.GetGone() && n == 0) {
			return i, errors.New("the source returned other pages than were requested")
		}
		w.pause()
		if err := sink(p, res); err != nil {
			return i, sinkError{err}
		}
		w.staged(len(res.GetContents()))
		w.resume()
	}
	_, _ = in.Peek(1) // the connection is reused only after the end of the body was read
	return len(ranges), nil
}

func (c *fileCopy) openPageStream(w *requestWatch, request []byte, contents bool) (io.ReadCloser, error) {
	address, err := c.link.sourceAddress()
	if err != nil {
		return nil, err
	}
	url := c.m.cfg.BaseURL(address) + pageStreamPath
	req, err := http.NewRequestWithContext(w.ctx, http.MethodGet, url, bytes.NewReader(request))
	if err != nil {
		return nil, err
	}
	if !contents {
		req.Header.Set(headerNoContents, "1")
	}
	res, err := w.Do(req)
	if err != nil {
		return nil, orCause(w.ctx, err)
	}
	if res.StatusCode != http.StatusOK {
		defer res.Body.Close()
		return nil, responseError(res)
	}
	return res.Body, nil
}

// pageBytes returns the total length of the given pages of s. ok is false unless the pages are ascending and inside s.
func pageBytes(s span, pages []uint32) (n int64, ok bool) {
	for i, page := range pages {
		left := s.to - s.from - int64(page)*pageSize
		if left <= 0 || i > 0 && page <= pages[i-1] {
			return 0, false
		}
		n += min(left, pageSize)
	}
	return n, true
}

// applyPages writes the response for one range. Whole blocks of a file are edited concurrently, but a change to its end
// excludes all others.
func (r *round) applyPages(
	ctx context.Context, p streamRange, res *nodev1.ReadChangedPagesResponse, lock *sync.RWMutex,
) error {
	if res.GetGone() {
		if r.frozen {
			return errGone
		}
		if r.noteGone(p.file); len(res.GetPages()) == 0 {
			return nil
		}
	}
	if err := r.admitAll(ctx, len(res.GetContents())); err != nil {
		return err
	}
	whole := !p.appended && p.to%store.BlockSize == 0
	if whole && r.frozen && p.file.Blocks != nil {
		// A frozen file matches its manifest, so the blocks need not be read to learn their new digests.
		lock.RLock()
		defer lock.RUnlock()
		return r.pages.WritePages(p.file.Name, extension.PagePatch{
			Offset: p.from, Blocks: p.file.Blocks[p.from/store.BlockSize : p.to/store.BlockSize],
			Extents: pageExtents(res.GetPages()), Contents: res.GetContents(),
		})
	}
	buf := pageBuffers.Get().(*[maxPageRange]byte)
	defer pageBuffers.Put(buf)
	name, data := p.file.Name, buf[:p.to-p.from]
	if whole {
		lock.RLock()
		defer lock.RUnlock()
		return r.tree.Edit(name, p.from, data, func() ([]store.Extent, error) { return overlay(data, res), nil })
	}
	lock.Lock()
	defer lock.Unlock()
	if p.appended {
		return r.tree.Write(name, p.from, res.GetContents())
	}
	if err := r.pages.ReadStaged(name, p.from, data); err != nil {
		return err
	}
	overlay(data, res)
	return r.tree.Patch(name, p.from, data) // also without changes, because that corrects the block's digest
}

// pageExtents merges the ascending indexes of whole pages into byte ranges.
func pageExtents(pages []uint32) (extents []store.Extent) {
	for _, page := range pages {
		at := int(page) * pageSize
		if last := len(extents) - 1; last >= 0 && extents[last].To == at {
			extents[last].To += pageSize
		} else {
			extents = append(extents, store.Extent{From: at, To: at + pageSize})
		}
	}
	return extents
}

// overlay copies the pages of a validated response into their range, and returns the parts that it changed.
func overlay(data []byte, res *nodev1.ReadChangedPagesResponse) (changed []store.Extent) {
	for i, page := range res.GetPages() {
		at := int(page) * pageSize
		n := copy(data[at:min(at+pageSize, len(data))], res.GetContents()[i*pageSize:])
		if last := len(changed) - 1; last >= 0 && changed[last].To == at {
			changed[last].To += n
		} else {
			changed = append(changed, store.Extent{From: at, To: at + n})
		}
	}
	return changed
}
