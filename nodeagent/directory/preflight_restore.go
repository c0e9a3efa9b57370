package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// thawWait is how long the check of a backup waits for the end of a freeze whose move the leader has just cancelled.
const thawWait = 10 * time.Second

// stateNamed returns the state of the existing partition with that name, or nil if the store has none.
func (s *Store) stateNamed(partition string) *partitionState {
	for _, ps := range s.allPartitions() {
		if name, exists := s.opts.Name(ps.p); exists && name == partition {
			return ps
		}
	}
	return nil
}

// CheckCloses reports whether InspectRestored would close a copy that is served, or is about to be served again.
func (s *Store) CheckCloses(partition string) bool {
	ps := s.stateNamed(partition)
	if ps == nil || s.opts.Starts {
		return false
	}
	r, open := ps.active()
	return r != nil && r.Stranded == nil && (open || r.resumable())
}

// previewExternal examines a backup for an external driver. It finds as many refusals as possible, because the later
// ones interrupt the service. A process that uses the backup is not a service that the agent could take over.
func (s *Store) previewExternal(ctx context.Context, partition, dir string) (hindrances []string, err error) {
	const ifEmpty = "restore the backup there first"
	if empty, _ := holdsNoData(dir); empty {
		return nil, cluster.Invalid("directory", "%s is empty: %s", dir, ifEmpty)
	}
	warnings, err := checkHasFiles(dir, driver.Files{})
	if err := cmp.Or(s.checkOutsideRetained(partition, dir), err); err != nil {
		return nil, err
	}
	if ps, r := s.openAs(partition); r != nil && dir != ps.files(*r).data {
		if err := cmp.Or(r.checkFenceable(), checkNoWriters(dir)); err != nil {
			return nil, err
		}
		served := ps.files(*r).current()
		if empty, _ := holdsNoData(served); empty || !exists(served) {
			warnings = append(warnings, fmt.Sprintf("the files in %s are gone, so that copy cannot reopen and keeps "+
				"no data: closing it loses whatever the service still has", served))
		}
	}
	_, hindrances, err = s.inspect(ctx, partition, dir, nil, false, ifEmpty)
	return append(warnings, hindrances...), err
}

// cameFrom reports whether a copy was restored from dir. A restore may rename a directory inside the store.
func (s *Store) cameFrom(r record, dir string) bool {
	return dir == r.Adopted || s.isManagedCopy(dir) && !exists(dir) && s.isManagedCopy(r.Adopted)
}

// checkOutsideRetained refuses a backup that overlaps a retained copy, unless the backup is that whole copy and belongs
// to no other partition. The store would otherwise stop listing the retained copy (see disownReadopted).
func (s *Store) checkOutsideRetained(partition, dir string) error {
	for _, ps := range s.nodePartitions() {
		for where, c := range ps.snapshot() {
			if where.place == store.Staged || c.Adopted == dir {
				continue
			}
			away := c.files(ps.root.dir(ps.p, where)).away
			if !overlap(dir, away) || !exists(away) {
				continue
			}
			if name, listed := s.opts.Name(ps.p); dir != away || listed && name != partition {
				return blocked("%s overlaps the old copy of %s in %s: to serve those files as %s, copy them with "+
					"cp -a, and use the new directory", dir, c.Name, away, partition)
			}
		}
	}
	return nil
}

// checkNoWriters refuses a backup that is still being restored, or that another server runs on.
func checkNoWriters(dir string) error {
	uses, err := openfiles.Writers(dir, omitted(driver.Files{}))
	if err == nil && len(uses) > 0 {
		return blocked("the backup is in use (%s): wait until it is completely restored, or stop that process", uses[0])
	}
	return err
}

// checkExternal has an external driver check a backup, after closing the partition's active copy if there is one.
func (s *Store) checkExternal(ctx context.Context, backup driver.Partition) error {
	// Clients' writes will depend on these files, and tools that restore a backup seldom sync them.
	if err := syncTree(backup.Directory); err != nil {
		return fmt.Errorf("sync %s: %w", backup.Directory, err)
	}
	if ps := s.stateNamed(backup.Name); ps != nil {
		end := time.Now().Add(thawWait)
		for ps.freezeToken() != nil && time.Now().Before(end) && ctx.Err() == nil {
			backoff.Sleep(ctx, endPoll)
		}
		ps.opMu.Lock()
		defer ps.opMu.Unlock()
		if err := ctx.Err(); err != nil {
			return err
		}
		if ps.at(activeLocation) != nil {
			return s.lifecycle.checkBackup(ctx, ps, backup)
		}
	}
	err := s.lifecycle.loadBackup(ctx, backup)
	if ps := s.stateNamed(backup.Name); ps != nil && ps.at(activeLocation) != nil {
		return blocked("%s was recreated on this node during the check: repeat the command", backup.Name)
	}
	if err := cmp.Or(err, s.lifecycle.unloadBackup(backup)); err != nil {
		// The driver may have been serving the shard for an agent whose disk is lost.
		return blocked("%v; %s stays closed on this host", err, backup.Name)
	}
	return nil
}

// syncTree makes a directory and its files durable.
func syncTree(dir string) error {
	root, err := fstree.Open(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	var paths []string
	err = walk(dir, driver.Files{}, func(path string, info fstree.Info) error {
		if info.Mode.IsRegular() || info.Mode.IsDir() {
			paths = append(paths, path)
		}
		return nil
	})
	return errors.Join(err, fstree.Each(paths, root.Sync), syncDir(dir), syncDir(filepath.Dir(dir)))
}
