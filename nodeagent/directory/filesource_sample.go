package directory

import (
	"context"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// Estimates read samples of the large files that clients are rewriting.

const (
	// maxHotFiles bounds the files that are sampled.
	maxHotFiles = 4096
	// Below these sizes, a sample would hardly change an estimate.
	readRateFrom   = 64 << 20
	changeRateFrom = 4 << 20
	sampleBudget   = 300 * time.Millisecond
	// changeWindow is the time between the two readings that show a change rate.
	changeWindow = time.Second
	samplePage   = 8 << 10
	// minChangedPages keeps a single sampled page from standing for many gigabytes.
	minChangedPages = 3
)

// hotFile is a large file that has recently been rewritten.
type hotFile struct {
	path string
	size int64
}

// hotFiles are the files of a directory that a sample is taken from.
type hotFiles struct {
	dir   string
	files []hotFile
	// budget bounds the time for one reading.
	budget time.Duration
}

func (h hotFiles) size() (n int64) {
	for _, f := range h.files {
		n += f.size
	}
	return n
}

// read passes up to count evenly spaced pieces to fn, until the budget is spent. phase shifts them. Files that cannot
// be read are left out.
func (h hotFiles) read(count, length, phase int64, fn func(index int64, piece []byte)) {
	stride := max(h.size()/count/samplePage*samplePage, length)
	began, buf := time.Now(), make([]byte, length)
	index, at := int64(0), phase%(stride/samplePage)*samplePage
	for _, hot := range h.files {
		var f *fstree.File
		if at < hot.size {
			f, _, _ = fstree.OpenRegular(h.dir + "/" + hot.path)
		}
		for ; at < hot.size; index, at = index+1, at+stride {
			if f != nil && time.Since(began) < h.budget {
				n, _ := f.ReadAt(buf, at) // a short piece is still a sample
				fn(index, buf[:n])
			}
		}
		if at -= hot.size; f != nil {
			_ = f.Close() // it was only read
		}
	}
}

// compareRate returns how many bytes per second a freeze compares. The source and the destination read them in turn.
func (h hotFiles) compareRate() float64 {
	if h.size() < readRateFrom {
		return diskRate
	}
	const piece = 1 << 20
	var rates []float64
	last := time.Now()
	// A varying phase avoids the pieces that an earlier estimate has brought into the page cache.
	h.read(16, piece, int64(last.Nanosecond()), func(_ int64, data []byte) {
		_ = xxh3.Hash(data) // the freeze's hashing takes time too
		if elapsed := time.Since(last); len(data) == piece && elapsed > 0 {
			rates = append(rates, piece/elapsed.Seconds())
		}
		last = time.Now()
	})
	if len(rates) < 3 {
		return diskRate
	}
	slices.Sort(rates) // the median ignores a moment in which the host was busy
	return rates[len(rates)/2] / 2
}

// SampleChanges implements extension.PageSource.
func (s *Store) SampleChanges(ctx context.Context, p cluster.PartitionID) extension.ChangeSample {
	return s.fileSource.sampleChanges(ctx, p)
}

func (src *fileSource) sampleChanges(ctx context.Context, p cluster.PartitionID) extension.ChangeSample {
	ps := src.partitions.find(p)
	if ps == nil {
		return extension.ChangeSample{}
	}
	hot := ps.source.hot.Load()
	if hot == nil || hot.size() < changeRateFrom {
		return extension.ChangeSample{}
	}
	return hot.sampleChanges(func() bool { return backoff.Sleep(ctx, changeWindow) })
}

// sampleChanges compares two readings of a sample, between which it calls wait.
func (h hotFiles) sampleChanges(wait func() bool) extension.ChangeSample {
	reading := func() map[[2]int64]uint64 {
		pages := map[[2]int64]uint64{}
		h.read(1024, 8*samplePage, 0, func(index int64, piece []byte) {
			for at := 0; at+samplePage <= len(piece); at += samplePage {
				pages[[2]int64{index, int64(at)}] = xxh3.Hash(piece[at : at+samplePage])
			}
		})
		return pages
	}
	// The first reading fills the page cache, so that the other two keep the same pace.
	reading()
	began, before := time.Now(), reading()
	if !wait() {
		return extension.ChangeSample{}
	}
	out := extension.ChangeSample{Compared: cluster.Bytes(h.size()), Window: time.Since(began)}
	var compared, changed float64
	for page, digest := range reading() {
		if old, ok := before[page]; ok {
			compared++
			if old != digest {
				changed++
			}
		}
	}
	if changed >= minChangedPages {
		out.Changed = cluster.Bytes(float64(out.Compared) * changed / compared)
	}
	return out
}
