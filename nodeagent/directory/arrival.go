package directory

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file is the destination's side of an audit. An arrival describes a copy as a move installed it. It is its kind,
// a newline, and a gzip stream of the kind's files, each preceded by its length as a big-endian uint64. Those files
// stay next to the copy's record for as long as the copy exists.

// arrivalKind names the format of an arrival. A new format needs a new kind.
type arrivalKind string

const (
	// arrivedFiles is the result of a file move.
	arrivedFiles arrivalKind = "files/1"
	// arrivedStandby is the result of a warm move whose driver took an inventory.
	arrivedStandby arrivalKind = "inventory/1"
	// arrivedUnlisted is the result of any other warm move. It has no arrival.
	arrivedUnlisted arrivalKind = "none"

	inventoryName = "inventory"
)

var arrivalFiles = map[arrivalKind][]string{
	arrivedFiles:   {treeName, changesName, digestLogName},
	arrivedStandby: {inventoryName},
}

var _ store.ArrivalAuditor = (*Store)(nil)

func notAuditable(reason string) error { return fmt.Errorf("%w: %s", store.ErrNotAuditable, reason) }

const noInventory = "the store's driver has no inventory"

// recordInventory durably stores the inventory of a proven standby. Its name becomes durable with the copy's record.
func (s *Store) recordInventory(ctx context.Context, sl *slot, r record) (arrivalKind, error) {
	d, ok := s.opts.Driver.(driver.Auditor)
	if !ok {
		return arrivedUnlisted, nil
	}
	inventory, err := d.Inventory(ctx, s.partition(sl, r))
	if errors.Is(err, errors.ErrUnsupported) {
		return arrivedUnlisted, nil
	}
	if err != nil {
		return "", err
	}
	path := filepath.Join(s.activeDir(sl.p), inventoryName)
	f, err := destroy.Create(path, 0o600, destroy.Scratch("the inventory of a standby"))
	if err != nil {
		return "", err
	}
	_, err = f.Write(inventory)
	return arrivedStandby, errors.Join(err, f.Sync(), f.Close())
}

// locate returns the record and the directory of the active or quarantined copy with an identity.
func (s *Store) locate(p cluster.PartitionID, id store.Identity) (record, string, error) {
	for _, where := range []spot{activeSpot, {store.Quarantined, id}} {
		if c := s.slot(p).at(where); c != nil && c.Identity == id {
			return c.record, s.dir(p, where), nil
		}
	}
	return record{}, "", cluster.NotFound("partition %s has no copy of identity %d", p, id)
}

// Arrival implements store.ArrivalAuditor.
func (s *Store) Arrival(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) ([]byte, error) {
	r, path, err := s.locate(p, store.Identity(move))
	switch {
	case err != nil:
		return nil, err
	case r.Arrival == arrivedUnlisted:
		return nil, notAuditable(noInventory)
	case arrivalFiles[r.Arrival] == nil:
		return nil, notAuditable("another release installed the copy")
	}
	dir, err := fstree.Open(path)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	out := bytes.NewBufferString(string(r.Arrival) + "\n")
	w, _ := gzip.NewWriterLevel(out, gzip.BestSpeed) // the level is valid
	for _, name := range arrivalFiles[r.Arrival] {
		if err := cmp.Or(ctx.Err(), writeArrivalFile(w, dir, name)); err != nil {
			return nil, fmt.Errorf("read what arrived of %s: %w", r.Name, err)
		}
	}
	err = w.Close()
	return out.Bytes(), err
}

func writeArrivalFile(w io.Writer, dir *fstree.Dir, name string) error {
	f, info, err := dir.OpenRegular(name)
	if name == changesName && errors.Is(err, fs.ErrNotExist) {
		return binary.Write(w, binary.BigEndian, uint64(0)) // the manifests were not incremental
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if err := binary.Write(w, binary.BigEndian, uint64(info.Size)); err != nil {
		return err
	}
	_, err = io.CopyN(w, io.NewSectionReader(f, 0, info.Size), info.Size)
	return err
}

// decodeArrival returns the kind of an arrival, and the contents of its files by name.
func decodeArrival(arrival []byte) (arrivalKind, map[string][]byte, error) {
	const maxFile = 1 << 30
	head, body, _ := bytes.Cut(arrival, []byte("\n"))
	kind := arrivalKind(head)
	if arrivalFiles[kind] == nil {
		if !bytes.ContainsRune(head, '/') {
			return "", nil, errors.New("it has no header")
		}
		return "", nil, notAuditable("the destination runs a newer release")
	}
	r, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return "", nil, err
	}
	files := map[string][]byte{}
	for _, name := range arrivalFiles[kind] {
		var size uint64
		if err := binary.Read(r, binary.BigEndian, &size); err != nil {
			return "", nil, err
		}
		if size > maxFile {
			return "", nil, fmt.Errorf("%s exceeds %d bytes", name, maxFile)
		}
		var content bytes.Buffer
		if _, err := io.CopyN(&content, r, int64(size)); err != nil {
			return "", nil, err
		}
		files[name] = content.Bytes()
	}
	// Reading to the end verifies the checksum.
	if _, err := io.ReadFull(r, make([]byte, 1)); err != io.EOF {
		return "", nil, cmp.Or(err, errors.New("it has trailing data"))
	}
	return kind, files, nil
}
