package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var _ store.Confirmer = (*Store)(nil)

var (
	errNotServing = errors.New("its service is stopped, or frozen for a move")
	errReplaced   = errors.New("its files were replaced after the move, so the old copy may be newer")
)

// ConfirmCopy implements store.Confirmer. A service changes its files freely, so only their absence or replacement
// can be detected here. Anything else is left to the driver's probe.
func (s *Store) ConfirmCopy(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID, _ cluster.Offset,
) (store.Confirmation, error) {
	sl := s.slots.find(p)
	if sl == nil {
		return store.Confirmation{}, notOpen(p)
	}
	r, servers, err := s.checkServing(ctx, sl)
	if err != nil {
		return store.Confirmation{}, err
	}
	if _, err := readRecord(s.root.activeDir(p)); err != nil {
		return store.Confirmation{}, err
	}
	dir := sl.files(r).data
	empty, err := holdsNoData(dir)
	if err != nil {
		return store.Confirmation{}, err
	}
	probed := false
	if prober := s.opts.abilities.Prober; prober != nil {
		err := probe(s.life, prober, sl.partition(r), servers)
		if probed = err == nil; !probed && !errors.Is(err, errors.ErrUnsupported) {
			return store.Confirmation{}, err
		}
	}
	// A replicating service, such as Redis without persistence, may have received its data without keeping any file.
	if empty && move != 0 && !(probed && s.replicates()) {
		return store.Confirmation{}, fmt.Errorf("%s is empty", dir)
	}
	return store.Confirmation{}, s.checkSupersedes(sl, move)
}

// checkSupersedes returns an error if the active copy's files are lost, or may have been replaced since a move. That
// move's old copy must then be retained.
func (s *Store) checkSupersedes(sl *slot, move cluster.MoveID) error {
	sl.structure.Lock()
	defer sl.structure.Unlock()
	if s.checkFiles(sl); sl.lostFiles != nil {
		return sl.lostFiles
	}
	if r, _ := sl.active(); r == nil || !s.supersedesCopyOf(sl, *r, move) {
		return errReplaced
	}
	return nil
}

// checkServing returns the record and the known processes of a service that runs now.
func (s *Store) checkServing(ctx context.Context, sl *slot) (record, []openfiles.Process, error) {
	if sl.serving() == nil { // do not wait for a start or a freeze, which hold the lock
		return record{}, nil, errNotServing
	}
	sl.structure.Lock()
	defer sl.structure.Unlock()
	r := sl.serving()
	if r == nil {
		return record{}, nil, errNotServing
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return *r, slices.Clone(sl.service.servers),
		cmp.Or(s.supervisor.checkStillRuns(ctx, sl, *r), s.checkNotRestoring(sl, *r))
}

// holdsNoData reports whether a directory is empty, except for what a mount point always contains.
func holdsNoData(dir string) (bool, error) { return holdsOnly(dir, func(string) bool { return false }) }

// holdsOnly is holdsNoData for a directory that may also have the entries that ignored accepts.
func holdsOnly(dir string, ignored func(name string) bool) (bool, error) {
	d, err := os.Open(dir)
	if err != nil {
		return false, err
	}
	defer d.Close()
	for {
		names, err := d.Readdirnames(1)
		if err == io.EOF {
			return true, nil
		}
		if err != nil || !ignored(names[0]) && !isFenceEntry(dir, names[0]) {
			return false, err
		}
	}
}
