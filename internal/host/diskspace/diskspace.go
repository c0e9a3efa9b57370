// Package diskspace keeps a reserve of free space for essential writes: completing moves, offsets and the consensus
// log. Other writes check a Guard first. If another process fills the disk, database writes block until space is
// freed, because a failed write would terminate the daemon.
//
// It does not delete or preallocate anything.
package diskspace

import (
	"context"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// reserve is what a daemon leaves free on a disk of usual size.
const reserve cluster.Bytes = 64 << 20

// look is how often a disk is measured while it is watched, or waited for.
const look = time.Second

// Reserve is what a daemon leaves free: 64 MiB, or a tenth of a small disk.
func Reserve(total cluster.Bytes) cluster.Bytes { return min(reserve, total/10) }

// minimum is what a write that failed waits for, and a start: enough to go on, so that a disk that is emptied slowly
// does not mean a failure for each file that goes.
func minimum(total cluster.Bytes) cluster.Bytes { return Reserve(total) / 8 }

// Space is what a file system says of itself.
type Space struct{ Free, Total cluster.Bytes }

// Measure asks the file system that holds dir, which must exist.
func Measure(dir string) (Space, error) {
	du, err := vfs.Default.GetDiskUsage(dir)
	return Space{cluster.Bytes(du.AvailBytes), cluster.Bytes(du.TotalBytes)}, err
}

// Guard looks at the disk of one directory. Safe for concurrent use.
type Guard struct {
	dir     string
	measure func(dir string) (Space, error)
	log     *zap.Logger
}

// New returns the guard of a directory, which must exist when it is asked.
func New(dir string, log *zap.Logger) *Guard { return &Guard{dir, Measure, log} }

// Space is how much there is. A disk that can't be asked has no total.
func (g *Guard) Space() Space {
	s, err := g.measure(g.dir)
	if err != nil {
		return Space{}
	}
	return s
}

// Check returns nil, or a BLOCKED error that says how little is left when the reserve is touched. A disk that can't be
// asked is judged by its writes.
func (g *Guard) Check() error {
	if s := g.Space(); s.Free < Reserve(s.Total) {
		return g.short(s, Reserve(s.Total))
	}
	return nil
}

// CheckStart is Check with the little that a daemon needs to start.
func (g *Guard) CheckStart() error {
	if s := g.Space(); s.Free < minimum(s.Total) {
		return g.short(s, minimum(s.Total))
	}
	return nil
}

func (g *Guard) short(s Space, least cluster.Bytes) error {
	e := cluster.Errorf(cluster.ReasonBlocked,
		"the disk of %s is full: %s free, at least %s are needed; the daemon resumes automatically once space is freed",
		g.dir, humanize.IBytes(uint64(s.Free)), humanize.IBytes(uint64(least)))
	e.RetryAfter = look
	return e
}

// FS returns fs with writes that wait while the disk is full, until ctx ends. They fail then.
func (g *Guard) FS(ctx context.Context, fs vfs.FS) vfs.FS {
	return vfs.OnDiskFull(fs, func() {
		// A database repeats some writes for ever, at once: the pause keeps that calm where measuring shows nothing, as
		// with a quota.
		backoff.Sleep(ctx, look)
		_ = Wait(ctx, g.CheckStart)
	})
}

// Watch logs when the reserve is touched and when there is room again, and calls short about once a second while it is
// touched. It returns when ctx ends.
func (g *Guard) Watch(ctx context.Context, short func()) {
	full := false
	for {
		switch err := g.Check(); {
		case err != nil:
			if !full {
				g.log.Error("free disk space is below the reserve", zap.Error(err))
			}
			full = true
			short()
		case full:
			g.log.Info("free disk space has recovered", zap.String("dir", g.dir))
			full = false
		}
		if !backoff.Sleep(ctx, look) {
			return
		}
	}
}

// Wait returns when check does not err any more, or with the error of ctx.
func Wait(ctx context.Context, check func() error) error {
	for check() != nil {
		if !backoff.Sleep(ctx, look) {
			return ctx.Err()
		}
	}
	return nil
}
