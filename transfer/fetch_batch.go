package transfer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

const (
	// maxSmallFile is the size up to which a changed file is fetched whole instead of being patched.
	maxSmallFile  = 128 << 10
	maxBatchFiles = 512
	maxBatchBytes = 2 << 20
	// batchBytes is the batch size that a destination requests. With its framing, the response fits a 1 MiB buffer.
	batchBytes = 1000 << 10
	// maxKnownBytes keeps the list of confirmed files below the request size limit of the source.
	maxKnownBytes = 2 << 20
	// metadataTimePerFile is how long applying the metadata of one file may take before the destination counts as
	// stuck.
	metadataTimePerFile = time.Millisecond
)

// pullTree runs the jobs of a directory tree. Files that fit a batch are verified after one flush.
func (r *round) pullTree(ctx context.Context, jobs []job) error {
	limit := cluster.Bytes(batchBytes)
	if r.throttled() {
		limit = cluster.Bytes(r.m.portion())
	}
	var large []job
	small := jobs[:0]
	for _, j := range jobs {
		whole := j.file.Size <= maxSmallFile || j.have == 0 && j.file.Size <= limit
		if r.batches && whole {
			small = append(small, j)
		} else {
			large = append(large, j)
		}
	}
	if r.batches && r.pages == nil {
		if err := r.patchPages(ctx, large); err != nil {
			return err
		}
	}
	err := inParallel(ctx, min(2, r.m.cfg.Streams), []bool{true, false}, func(ctx context.Context, batched bool) error {
		if batched {
			return inParallel(ctx, r.m.requests(), batchesOf(small, limit), r.stageBatch)
		}
		return r.pullLarge(ctx, large)
	})
	if err != nil || r.frozen {
		return err // during a freeze, Finalize flushes and verifies
	}
	if err := r.tree.Flush(); err != nil {
		return err
	}
	return inParallel(ctx, r.m.cfg.Streams, slices.Collect(slices.Chunk(small, maxBatchFiles)), r.verifyBatch)
}

// pullLarge runs the jobs of the files that are not fetched in batches.
func (r *round) pullLarge(ctx context.Context, jobs []job) error {
	if r.pages != nil {
		if err := r.streamPages(ctx, jobs); err != nil {
			return err
		}
	}
	r.Lock()
	jobs = slices.DeleteFunc(jobs, func(j job) bool { return r.gone[j.file] })
	for _, j := range jobs {
		if j.differing == nil {
			delete(r.differing, j.file.Name)
		}
	}
	r.Unlock()
	return inParallel(ctx, r.m.cfg.Streams, jobs, r.pullJob)
}

// throttled reports whether the copy rate is so low that requests must be small, to avoid bursts.
func (r *round) throttled() bool { return r.m.portion() < bufferSize && !r.frozen }

// requests returns how many batches or page ranges may be in flight. It exceeds the number of streams, because a
// request leaves the network idle while its data is read from and written to disk.
func (m *Mover) requests() int { return 2*m.cfg.Streams - 1 }

// batchesOf groups the files that have bytes to fetch.
func batchesOf(jobs []job, limit cluster.Bytes) (batches [][]job) {
	var size cluster.Bytes
	for _, j := range jobs {
		if j.have == int64(j.file.Size) && j.differing == nil {
			continue
		}
		if n := len(batches); n == 0 || len(batches[n-1]) == maxBatchFiles || size+j.file.Size > limit {
			batches = append(batches, nil)
			size = 0
		}
		batches[len(batches)-1] = append(batches[len(batches)-1], j)
		size += j.file.Size
	}
	return batches
}

func (r *round) stageBatch(ctx context.Context, batch []job) error {
	for _, j := range batch {
		if err := r.admitAll(ctx, int(j.file.Size)); err != nil {
			return err
		}
	}
	w := r.watch(ctx)
	defer w.close()
	contents, err := r.fetchBatch(w, batch)
	if err != nil {
		return fmt.Errorf("read %d files from %s: %w", len(batch), r.sourceID, err)
	}
	for i, j := range batch {
		// Invariant I9: the source may have lost its files, so the staged bytes stay until a manifest omits them.
		if len(contents[i]) != int(j.file.Size) {
			if r.frozen {
				return fmt.Errorf("read %s: %w", j.file.Name, errGone)
			}
			continue
		}
		if j.have > 0 {
			if err := r.staging.Truncate(j.file.Name, 0); err != nil {
				return fmt.Errorf("truncate staged %s: %w", j.file.Name, err)
			}
		}
		r.Lock()
		delete(r.differing, j.file.Name)
		delete(r.confirmed, j.file.Name)
		r.Unlock()
		if err := r.staging.Write(j.file.Name, 0, contents[i]); err != nil {
			return fmt.Errorf("stage %s: %w", j.file.Name, err)
		}
		w.staged(int(j.file.Size))
	}
	if r.frozen {
		return nil
	}
	return r.hit(faults.MoveFileStaged, 0)
}

func (r *round) fetchBatch(w *requestWatch, batch []job) ([][]byte, error) {
	req := &nodev1.ReadFilesRequest{Move: moveRef(r.p, r.move), Incarnation: uint64(r.incarnation)}
	req.Paced = r.link.pacing.Paced()
	for _, j := range batch {
		f := j.file
		req.Files = append(req.Files, &nodev1.ManifestFile{Name: f.Name, Identity: f.Identity, Size: uint64(f.Size)})
	}
	res, err := askWatched(w, peer.ReadFiles, req)
	if err == nil && len(res.GetContents()) != len(batch) {
		err = fmt.Errorf("the response has %d files", len(res.GetContents()))
	}
	return res.GetContents(), err
}

func (r *round) verifyBatch(ctx context.Context, batch []job) error {
	for _, j := range batch {
		r.Lock()
		outdated := r.differing[j.file.Name] != nil
		r.Unlock()
		if staged, _ := r.staging.File(j.file.Name); outdated || staged.Size != j.file.Size {
			continue // the file was removed at the source
		}
		if err := r.pullJob(ctx, job{file: j.file, have: int64(j.file.Size)}); err != nil {
			return err
		}
	}
	return nil
}
