package directory

import (
	"context"
	"errors"

	"github.com/naradctl/naradctl-plane/driver"
)

// pauser is an optional interface of a built-in driver whose Cutover leaves the server running, because its latest
// writes exist only in memory. Methods that take files work behind the fence: it is where the partition's files are.
type pauser interface {
	// Paused reports whether the process that Cutover froze still runs, and is still frozen.
	Paused(ctx context.Context, p driver.Partition, files string) (bool, error)
	// StopPaused writes that process's data to the files and ends it. It does nothing if there is no such process. It
	// has no deadline, because it takes as long as a snapshot, and must fail when it stops making progress.
	StopPaused(ctx context.Context, p driver.Partition, files string) error
	// LostWrites reports whether the open server may lack writes, because the frozen process had exited. The answer
	// holds until the next StartReplication, and DialSource fails meanwhile.
	LostWrites(p driver.Partition) (bool, error)
}

// standbyKeeper is an optional interface of a built-in driver whose standby can outlive its source.
type standbyKeeper interface {
	// KeepStandby makes a closed standby durable, and lets Open promote it even if it was never proven. Opened under
	// another name, it or a file move's copy may take another port. files is where the fence has put them.
	KeepStandby(p driver.Partition, files string) error
}

// settler is an optional interface of a built-in driver that finishes a move's work after Open has returned.
type settler interface {
	// Settle waits until the service needs nothing more from the driver.
	Settle(ctx context.Context, p driver.Partition) error
}

// adopter is an optional interface of a built-in driver that checks a running service before its adoption.
type adopter interface {
	// CheckAdoption returns an error for a service that the agent must not manage, and otherwise any warnings.
	CheckAdoption(ctx context.Context, p driver.Partition) (warnings []string, err error)
}

// restorer is an optional interface of a built-in driver that can start a backup without its configuration.
type restorer interface {
	// RestoreWarnings describes how the service of a stopped backup would differ from the original. It changes nothing.
	RestoreWarnings(p driver.Partition) []string
}

// numericOwners reports whether the driver asks for moves that keep the IDs of owners instead of their names.
func (s *Store) numericOwners() bool {
	d, ok := s.opts.Driver.(interface{ NumericOwners() bool })
	return ok && d.NumericOwners()
}

// paused reports whether the copy's server is alive in the freeze of a warm move.
func (s *Store) paused(ctx context.Context, sl *slot, r record) (bool, error) {
	d, ok := s.opts.Driver.(pauser)
	if !ok || !r.Frozen || r.Replicating == 0 {
		return false, nil
	}
	return d.Paused(ctx, sl.partition(r), sl.files(r).current())
}

// confirmPause runs after the fence. Invariant I1: a server that crashed before it may have been restarted unfrozen.
// The standby outlasts that failure; see checkWritesKept.
func (s *Store) confirmPause(ctx context.Context, sl *slot, r record) error {
	if _, ok := s.opts.Driver.(pauser); !ok {
		return nil
	}
	paused, err := s.paused(ctx, sl, r)
	if err == nil && !paused {
		err = errors.New("the server exited or restarted during the freeze")
	}
	return err
}

// stopPaused ends a frozen server without lifting the fence. Invariant I1: the partition may have a new owner.
func (s *Store) stopPaused(sl *slot, r record) error {
	d, ok := s.opts.Driver.(pauser)
	if !ok || !r.Frozen || s.names.takenByOther(r.Name, sl.p) {
		return nil
	}
	return d.StopPaused(s.life, sl.partition(r), sl.files(r).current())
}

// settle removes what moves have left on a served partition. The caller holds sl.structure.
func (s *Store) settle(sl *slot, r record) error {
	if err := s.undoReplication(sl); err != nil {
		return err
	}
	d, ok := s.opts.Driver.(settler)
	if !ok {
		return nil
	}
	ctx, cancel := s.driverContext()
	defer cancel()
	return d.Settle(ctx, sl.partition(r))
}

// checkAdoption asks the driver about the service that runs in a directory.
func (s *Store) checkAdoption(ctx context.Context, p driver.Partition) (warnings []string, err error) {
	if d, ok := s.opts.Driver.(adopter); ok {
		return d.CheckAdoption(ctx, p)
	}
	return nil, nil
}
