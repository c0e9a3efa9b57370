package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"
	"github.com/zeebo/xxh3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The first pass of a move takes what it can from the destination's old copies of the partition, and then fetches the
// rest. An old copy is only read, and contributes only the contents of files that the source lists.
//
// Invariant I5: each block is compared with the source before it is staged. The staged copy therefore never holds
// bytes that the source did not have, even if the move is interrupted, promoted or rescued.

// reuseWindow is the number of blocks that are read and compared together, in one round trip.
const reuseWindow = 16

// oldFile is the file of an old copy that has the name of a file in the manifest.
type oldFile struct {
	store.ReadFile
	want *store.File
	// staged is the length of the staged file, which grows as blocks are appended.
	staged int64
}

// oldBlock is a block of an old file. After verify, data holds those of its leading bytes that equal the source's.
type oldBlock struct {
	file *oldFile
	span
	data []byte
	// hole means that the source has no data in the span, which may cover many blocks.
	hole bool
	// fetched counts the bytes of data that came from the source.
	fetched int
}

// reuse stages the data of old copies.
type reuse struct {
	*round
	reader extension.OldCopyReader
	// old lists the copies, newest first.
	old []store.Identity
	// window holds the blocks that are yet to be verified, and open the files that are closed once it is staged.
	window  []*oldBlock
	open    []*oldFile
	buffers [reuseWindow][]byte
	// reused and fetched count the staged bytes by their origin.
	reused, fetched cluster.Bytes
}

// reuseOldCopies extends the staged files with the data of old copies, once per staged copy. It returns the number of
// bytes that it has fetched from the source.
func (c *fileCopy) reuseOldCopies(ctx context.Context) (cluster.Bytes, error) {
	c.meter.reusedBytes.Store(0)
	reader := c.abilities().OldCopies
	if reader == nil || c.staging == nil || c.oldCopiesRead { // a warm move has no staging
		return 0, nil
	}
	all, err := c.m.cfg.stores().CopiesOf(c.p)
	if err != nil {
		return 0, err
	}
	u := reuse{round: c.newRound(false), reader: reader}
	for _, old := range slices.Backward(all) {
		if old.Place == store.Quarantined {
			u.old = append(u.old, old.Identity)
		}
	}
	if len(u.old) > 0 {
		c.meter.passBytes.Store(0)
		if err := u.stageAll(ctx); err != nil {
			return 0, fmt.Errorf("reuse the old copy: %w", err)
		}
		c.meter.reusedBytes.Add(c.meter.passBytes.Swap(0)) // the pull counts from zero
	}
	if u.reused > 0 {
		c.log.Info("old copy reused", zap.Uint64("reused", uint64(u.reused)), zap.Uint64("fetched", uint64(u.fetched)))
	}
	c.oldCopiesRead = true
	return u.fetched, nil
}

func (u *reuse) stageAll(ctx context.Context) error {
	defer u.closeFiles()
	u.staging.Hurry(u.link.pacing.Lifted())
	for _, j := range u.todo(false) {
		f := u.openOld(j)
		if f == nil {
			continue
		}
		err := u.addBlocks(ctx, f)
		if u.open = append(u.open, f); err == nil && len(u.open) >= reuseWindow {
			err = u.stageWindow(ctx)
		}
		if err != nil {
			return err
		}
	}
	return u.stageWindow(ctx)
}

// openOld returns the newest old file that could extend a job's staged file, or nil. A file that cannot be opened is
// fetched like a new one.
func (u *reuse) openOld(j job) *oldFile {
	if j.have >= int64(j.file.Size) {
		return nil
	}
	for _, id := range u.old {
		f, err := u.reader.OpenOldFile(u.p, id, j.file.Name)
		if err != nil {
			continue
		}
		if f.Size() > j.have {
			return &oldFile{ReadFile: f, want: j.file, staged: j.have}
		}
		_ = f.Close() // it was only read
	}
	return nil
}

func (u *reuse) closeFiles() {
	for _, f := range u.open {
		_ = f.Close() // it was only read
	}
	u.open = u.open[:0]
}

// addBlocks queues the blocks of a file that are not staged yet, until one of them cannot be used.
func (u *reuse) addBlocks(ctx context.Context, f *oldFile) error {
	end, holes := min(f.Size(), int64(f.want.Size)), f.want.Holes
	for at := f.staged / store.BlockSize * store.BlockSize; at < end; {
		for len(holes) > 0 && holes[0].To <= at {
			holes = holes[1:]
		}
		b := &oldBlock{file: f, span: span{at, min(at+store.BlockSize, end)}}
		if u.tree != nil && len(holes) > 0 && holes[0].From <= at {
			b.to, b.hole = holes[0].To, true
		}
		u.window, at = append(u.window, b), b.to
		if len(u.window) < reuseWindow {
			continue
		}
		if err := u.stageWindow(ctx); err != nil || f.staged < at {
			return err
		}
	}
	return nil
}

// stageWindow verifies the queued blocks concurrently, and appends them in order.
func (u *reuse) stageWindow(ctx context.Context) error {
	defer u.closeFiles()
	window := u.window
	u.window = nil
	for i, b := range window {
		if n := int(b.to - b.from); !b.hole {
			u.buffers[i] = slices.Grow(u.buffers[i][:0], n)
			b.data = u.buffers[i][:n]
		}
	}
	limit := reuseWindow
	if u.m.cfg.Streams == 1 {
		limit = 1
	}
	if err := inParallel(ctx, limit, window, u.verify); err != nil {
		return err
	}
	for _, b := range window {
		if err := u.stageBlock(ctx, b); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// verify reads a block of the old copy, and reuses the block if the digest matches the manifest. Otherwise verify
// fetches the pages that differ.
func (u *reuse) verify(ctx context.Context, b *oldBlock) error {
	want, data := b.file.want, b.data
	if b.data = nil; b.hole {
		return nil
	}
	if n, _ := b.file.ReadAt(data, b.from); n < len(data) {
		return nil // the source supplies the rest of an unreadable file
	}
	hasDigest := want.Blocks != nil && b.to == min(b.from+store.BlockSize, int64(want.Size))
	if hasDigest && xxh3.Hash(data) == want.Blocks[b.from/store.BlockSize] {
		b.data = data
		return nil
	}
	data = data[:len(data)/pageSize*pageSize]
	// A log differs from its first difference on, and a small file is fetched in a batch.
	if len(data) == 0 || u.tree == nil && hasDigest || u.tree != nil && want.Size <= maxSmallFile {
		return nil
	}
	p := pageRange{want, span{b.from, b.from + int64(len(data))}}
	changed, err := u.fetchPages(ctx, p, data)
	if errors.Is(err, errGone) && u.pages != nil {
		changed, err = u.fetchNewerPages(ctx, p, data)
	}
	if errors.Is(err, errGone) || connect.CodeOf(err) == connect.CodeUnimplemented {
		return nil
	}
	if err != nil {
		return fmt.Errorf("compare %s at %d: %w", want.Name, b.from, err)
	}
	b.data = data
	for _, e := range changed {
		b.fetched += e.To - e.From
	}
	return nil
}

// fetchNewerPages is like fetchPages, for a file that has changed since the manifest. Only a page stream can read such
// a file. Without this fallback, one write during a long first pass would force a full copy of the file's remainder.
func (u *reuse) fetchNewerPages(ctx context.Context, p pageRange, data []byte) (changed []store.Extent, _ error) {
	request, err := u.encodeDigests(p, appendPageDigests(nil, data))
	if err != nil {
		return nil, err
	}
	apply := func(_ streamRange, res *nodev1.ReadChangedPagesResponse) error {
		changed = overlay(data, res)
		return u.admitAll(ctx, len(res.GetContents()))
	}
	if _, err = u.streamOnce(ctx, []streamRange{{pageRange: p}}, request, true, apply); err == nil && changed == nil {
		err = errGone // a removed file has the same response as an equal range
	}
	return changed, err
}

// stageBlock appends a verified block, unless an earlier block of its file is missing.
func (u *reuse) stageBlock(ctx context.Context, b *oldBlock) error {
	f, name := b.file, b.file.want.Name
	u.fetched += cluster.Bytes(b.fetched)
	switch end := b.from + int64(len(b.data)); {
	case f.staged < b.from, !b.hole && f.staged >= end:
		return nil
	case b.hole:
		if err := u.tree.WriteHole(name, f.staged, b.to-f.staged); err != nil {
			return fmt.Errorf("stage %s: %w", name, err)
		}
		f.staged = b.to
		return nil
	}
	data := b.data[f.staged-b.from:]
	for part := range slices.Chunk(data, bufferSize) {
		if err := u.link.pacing.Wait(ctx, len(part)); err != nil {
			return err
		}
		err := u.staging.Write(name, f.staged, part)
		if cluster.ReasonOf(err) == cluster.ReasonCorrupt {
			f.staged = -1 // the source's own bytes are damaged, and the pull reports that
			return nil
		}
		if err != nil {
			return fmt.Errorf("stage %s: %w", name, err)
		}
		f.staged += int64(len(part))
	}
	reused := max(len(data)-b.fetched, 0)
	u.reused += cluster.Bytes(reused)
	u.meter.reusedBytes.Add(uint64(reused))
	u.meter.steps.Add(1)
	if f.staged < int64(f.want.Size) {
		return nil
	}
	return cmp.Or(u.hit(faults.MoveFileStaged, 0), u.finishFile(ctx, f))
}

// finishFile syncs and compares a log's complete segment, which also closes it. A tree's files are synced together.
func (u *reuse) finishFile(ctx context.Context, f *oldFile) error {
	if u.tree != nil {
		return nil
	}
	return u.pullJob(ctx, job{file: f.want, have: f.staged})
}
