package directory

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/pacing"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file is the source's side of an audit. It shares no state with the listings that made the copy.

// maxMismatches is how many differences an audit names. It only counts the others.
const maxMismatches = 100

// entryBytes is the number of bytes that examining a directory entry counts as, for pacing.
const entryBytes = 1 << 10

// mismatches collects the result of an audit.
type mismatches struct {
	named  []store.Mismatch
	others int
}

func (m *mismatches) add(file, detail string) {
	if len(m.named) == maxMismatches {
		m.others++
		return
	}
	m.named = append(m.named, store.Mismatch{
		File: strings.ToValidUTF8(file, "?"), Detail: strings.ToValidUTF8(detail, "?"),
	})
}

func (m *mismatches) list() []store.Mismatch {
	if m.others == 0 {
		return m.named
	}
	return append(m.named, store.Mismatch{File: ".", Detail: fmt.Sprintf("%d more differences", m.others)})
}

// AuditCopy implements store.ArrivalAuditor.
func (s *Store) AuditCopy(
	ctx context.Context, p cluster.PartitionID, id store.Identity, _ cluster.MoveID, arrival []byte,
) ([]store.Mismatch, error) {
	kind, parts, err := decodeArrival(arrival)
	if errors.Is(err, store.ErrNotAuditable) {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("decode the destination's description of partition %s: %w", p, err)
	}
	frozen, err := s.fencedCopy(p, id)
	if err != nil {
		return nil, err
	}
	var found mismatches
	if kind == arrivedStandby {
		err = s.auditStandby(ctx, frozen, parts[inventoryName], &found)
	} else {
		err = auditFiles(ctx, frozen.Directory, parts, s.opts.Pacer, &found)
	}
	if err != nil {
		return nil, err
	}
	// If the copy was renamed or deleted meanwhile, the audit has seen only a part of it.
	if now, err := s.fencedCopy(p, id); err != nil || now != frozen {
		return nil, fmt.Errorf("the copy of %s was moved during its audit", frozen.Name)
	}
	return found.list(), nil
}

// fencedCopy returns the name of a copy on which nothing can run, and where its files are. It waits for a rename or
// deletion in progress.
func (s *Store) fencedCopy(p cluster.PartitionID, id store.Identity) (driver.Partition, error) {
	defer s.locked(p).structure.Unlock()
	r, dir, err := s.locate(p, id)
	if err != nil {
		return driver.Partition{}, err
	}
	at := r.files(dir)
	if at.current() != at.away {
		return driver.Partition{}, fmt.Errorf("the frozen files of %s are not in %s", r.Name, at.away)
	}
	return driver.Partition{Name: r.Name, Directory: at.away}, nil
}

func (s *Store) auditStandby(ctx context.Context, frozen driver.Partition, inventory []byte, found *mismatches) error {
	d, ok := s.opts.Driver.(driver.Auditor)
	if !ok {
		return notAuditable(noInventory)
	}
	ctx, cancel := context.WithTimeout(ctx, s.opts.DriverTimeout)
	defer cancel()
	differences, err := d.Audit(ctx, frozen, inventory)
	if errors.Is(err, errors.ErrUnsupported) {
		return notAuditable(noInventory)
	}
	for _, d := range differences {
		found.add(d.Item, d.Detail)
	}
	return err
}

// auditFiles walks the frozen tree in dir and compares it with the tree and the digests that arrived. Modification
// times are not compared.
func auditFiles(
	ctx context.Context, dir string, parts map[string][]byte, pacer *pacing.Pacer, found *mismatches,
) error {
	arrived, err := decodeArrivedTree(parts[treeName], parts[changesName])
	if err != nil {
		return fmt.Errorf("decode the destination's list of files: %w", err)
	}
	if arrived.Scope == nil {
		return notAuditable("an older release made the copy")
	}
	digests, err := decodeDigestLog(parts[digestLogName])
	if err != nil {
		return err
	}
	root, err := fstree.Open(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	reader, rest := fstree.NewReader(dir), arrived.Entries
	const extra = "exists only on the destination"
	err = walk(dir, driver.Files{Omitted: arrived.Scope.Omitted}, func(path string, info fstree.Info) error {
		for ; len(rest) > 0 && fstree.ComparePaths(rest[0].Path, fstree.Name(path)) < 0; rest = rest[1:] {
			found.add(string(rest[0].Path), extra)
		}
		if len(rest) == 0 || rest[0].Path != fstree.Name(path) {
			found.add(path, "missing on the destination")
			return ctx.Err()
		}
		theirs := rest[0]
		rest = rest[1:]
		ours, err := reader.Describe(path, info)
		if err != nil {
			return err
		}
		var detail string
		if ours.ModTime = theirs.ModTime; !ours.Equal(&theirs) {
			detail = "has another type, owner, mode, link target or attribute on the destination"
		} else if want, ok := digests[path]; ours.HasContent() && !ok {
			detail = "has no contents on the destination"
		} else if ours.HasContent() {
			detail, err = compareContents(ctx, root, path, want, pacer)
		}
		if detail != "" {
			found.add(path, detail)
		}
		return errors.Join(err, pacer.Wait(ctx, entryBytes))
	})
	for _, e := range rest {
		found.add(string(e.Path), extra)
	}
	return err
}

func decodeArrivedTree(whole, changes []byte) (tree, error) {
	base, err := decodeTree(bytes.NewReader(whole))
	if err != nil || len(changes) == 0 {
		return base, err
	}
	t, err := decodeTree(bytes.NewReader(changes))
	t.Entries = fstree.Order.Apply(base.Entries, t.Entries, t.Removed)
	return t, err
}

// compareContents reads a file from disk and describes its first difference from want, or returns "".
func compareContents(
	ctx context.Context, dir *fstree.Dir, path string, want fileDigests, pacer *pacing.Pacer,
) (string, error) {
	f, info, err := dir.OpenRegular(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	if info.Size != want.size {
		return fmt.Sprintf("has %d bytes, but %d on the destination", info.Size, want.size), nil
	}
	fstree.DropCache(f)
	defer fstree.DropCache(f) // leave the cache to running services
	holes := holesOf(f, info.Size)
	for i, digest := range want.blocks {
		at := int64(i) * store.BlockSize
		for len(holes) > 0 && holes[0].To <= at {
			holes = holes[1:]
		}
		got := store.ZeroDigest()
		if len(holes) == 0 || at < holes[0].From {
			var d store.Digests
			end := min(at+store.BlockSize, info.Size)
			if err := errors.Join(d.AddFrom(f, at, end), pacer.Wait(ctx, int(end-at))); err != nil {
				return "", err
			}
			got = d.Block(0)
		}
		if got != digest {
			return fmt.Sprintf("differs on the destination, first in MiB %d", i), nil
		}
	}
	return "", nil
}
