package postgresql

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

const (
	// maxAdvances is how many copies are advanced at a time. Superusers have three reserved connections.
	maxAdvances = 2
	// keepAllWAL is a value of wal_keep_size, in the form in which the server shows it.
	keepAllWAL = "1TB"

	codeInUse = "55006"
)

// proveSlots makes the slots of a standby that has replayed everything equivalent to those of the stopped source, and
// verifies that from the standby's files. Invariant I5.
func (s *server) proveSlots(ctx context.Context, final driver.Final, source *finalSlots) error {
	if source == nil {
		source = &finalSlots{}
	}
	originals, err := parseSlots(source.Files)
	if err != nil {
		return err
	}
	copies, _, err := s.slotCopies(ctx)
	if err != nil || len(copies)+len(originals) == 0 {
		return err
	}
	s.finishCopies(ctx, copies, originals)
	if copies, _, err = s.slotCopies(ctx); err != nil {
		return err
	}
	if names := differingSlots(copies, originals); len(names) > 0 {
		if err := s.restartWithSlots(ctx, names, originals, source); err != nil {
			return fmt.Errorf("restart the standby with replication slot %s: %w", names[0], err)
		}
		if err := s.awaitReplay(ctx, final); err != nil {
			return err
		}
		if copies, _, err = s.slotCopies(ctx); err != nil {
			return err
		}
	}
	if names := differingSlots(copies, originals); len(names) > 0 {
		return fmt.Errorf("replication slot %s differs between the source and the standby", names[0])
	}
	return s.checkRetainedWAL(ctx, copies, source.OldestWAL, final.Position)
}

// differingSlots returns the names of the slots that are missing, left over or not equivalent on the standby.
func differingSlots(copies map[string]slotCopy, originals map[string]slot) (names []string) {
	for name, original := range originals {
		if c, exists := copies[name]; !exists || !c.equivalent(original) {
			names = append(names, name)
		}
	}
	for name := range copies {
		if _, exists := originals[name]; !exists {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// finishCopies drops and advances copies as far as time permits. The caller checks the result, so errors are ignored.
func (s *server) finishCopies(ctx context.Context, copies map[string]slotCopy, originals map[string]slot) {
	limited, cancel := context.WithTimeout(ctx, s.finalAdvanceTime)
	defer cancel()
	var advances errgroup.Group
	advances.SetLimit(maxAdvances)
	for name, c := range copies {
		original, exists := originals[name]
		if !exists {
			_ = s.dropSlot(ctx, name)
		} else if c.retainsWAL() && c.canFollow(original) && c.livePosition < original.position() {
			advances.Go(func() error {
				// The follower's cancelled advance may still hold the slot.
				return dbhost.Poll(limited, "the slot", func() (bool, error) {
					return !hasCode(s.advanceSlot(limited, c, original.position(), 0), codeInUse), nil
				})
			})
		}
	}
	_ = advances.Wait()
}

// restartWithSlots replaces the named copies with the source's final state.
func (s *server) restartWithSlots(
	ctx context.Context, names []string, originals map[string]slot, source *finalSlots,
) error {
	// The shutdown removes the WAL and the mappings that the current copies do not need, but the new ones may.
	files := map[string][]byte{}
	for _, name := range names {
		for _, file := range originals[name].snapshots(slices.Collect(maps.Keys(source.Snapshots))) {
			files[file] = source.Snapshots[path.Base(file)]
		}
		for _, file := range originals[name].mappings(source.Mappings) {
			content, err := s.account.ReadFile(s.path(file))
			if err != nil {
				return err
			}
			files[file] = content
		}
	}
	if err := s.keepWAL(ctx); err != nil {
		return err
	}
	if err := s.stopStandby(ctx); err != nil {
		return err
	}
	for file, content := range files {
		if err := s.putBytes(file, content); err != nil {
			return err
		}
	}
	if err := errors.Join(s.syncDirs(snapshotDir, mappingDir), s.replaceSlots(names, originals)); err != nil {
		return err
	}
	if err := s.start(ctx); err != nil {
		return err
	}
	return s.awaitConnection(ctx)
}

// keepWAL stops the standby from removing WAL until its promotion restores the source's settings.
func (s *server) keepWAL(ctx context.Context) error {
	text, err := s.account.ReadFile(s.path(autoFile))
	if err != nil {
		return err
	}
	text = override(text, nil, settings{"wal_keep_size": keepAllWAL})
	if err := errors.Join(s.account.WriteFile(s.path(autoFile), text), s.process.Signal(syscall.SIGHUP)); err != nil {
		return err
	}
	// Once this session has the value, the postmaster has also signalled the checkpointer.
	return dbhost.Poll(ctx, "the standby to reload its configuration", func() (done bool, err error) {
		err = s.conn.QueryRow(ctx, `select current_setting('wal_keep_size') = $1`, keepAllWAL).Scan(&done)
		return done, err
	})
}

// checkRetainedWAL verifies that the standby has the WAL from each copied slot's restart position up to end. WAL before
// oldest, the source's first segment, is not required.
func (s *server) checkRetainedWAL(ctx context.Context, copies map[string]slotCopy, oldest string, end uint64) error {
	size, err := segmentSize(ctx, s.conn)
	if err != nil {
		return err
	}
	from, needer := end, ""
	for name, c := range copies {
		if c.retainsWAL() && c.liveRestart < from {
			from, needer = c.liveRestart, name
		}
	}
	names, err := s.list(walDir)
	if err != nil {
		return err
	}
	available, _ := segmentStart(oldest, size)
	if start, missing := firstMissingSegment(names, max(from, available), end, size); missing && needer != "" {
		return fmt.Errorf("the standby lacks the WAL at %s, which replication slot %s needs", formatLSN(start), needer)
	}
	return nil
}
