package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// mayDamageStaged occasionally flips a bit in a sealed segment that a move has staged. Before the verification, the
// move must notice. After it, the damage is served until the audit repairs it.
func (o *operator) mayDamageStaged(dest *node, p cluster.PartitionID, phase string) {
	w := o.w
	// Runs with three nodes lose no host, so the source's copy survives to repair the damage.
	late := phase == move.Installing.String() && len(w.nodes) == 3
	if !late && phase != move.Verifying.String() || !o.faults || w.inDirectory(p) || !w.chance(40) {
		return
	}
	moves := dest.moves.Mover.Progress()
	current := moves[slices.IndexFunc(moves, func(m cluster.MoveProgress) bool { return m.Partition == p })]
	dir := dest.store.Where(store.Copy{Partition: p, Place: store.Staged, Identity: store.Identity(current.MoveID)})
	segments := segmentsIn(dest.mem, dir)
	if len(segments) < 2 {
		return
	}
	i := w.rng.IntN(len(segments) - 1)
	w.log("%s of %s is damaged on %s before %s", segments[i], p, dest.id, phase)
	if err := w.flipBit(dest.mem, dir+"/"+segments[i]); err != nil {
		w.violated("I2", "damage a staged segment: %v", err)
	}
	w.damages++
	if late {
		records := cluster.OffsetRange{From: baseOffset(segments[i]), To: baseOffset(segments[i+1])}
		w.ledger.damaged[p] = append(w.ledger.damaged[p], records)
	}
}

// segmentsIn returns the names of a directory's segments in order, or none if it does not exist.
func segmentsIn(fs vfs.FS, dir string) []string {
	names, _ := fs.List(dir)
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".log") })
}

func baseOffset(segment string) cluster.Offset {
	base, _ := strconv.ParseUint(strings.TrimSuffix(segment, ".log"), 10, 64) // the store named it
	return cluster.Offset(base)
}

func (w *World) flipBit(fs vfs.FS, path string) error {
	b, err := content(fs, path)
	if err != nil || len(b) == 0 {
		return err
	}
	f, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	at := w.rng.IntN(len(b))
	_, err = f.WriteAt([]byte{b[at] ^ 1<<w.rng.IntN(8)}, int64(at))
	return errors.Join(err, f.Sync(), f.Close())
}

// wasDamaged reports whether the simulation has damaged the segment that holds an offset.
func (b *ledger) wasDamaged(p cluster.PartitionID, offset cluster.Offset) bool {
	return slices.ContainsFunc(b.damaged[p], func(r cluster.OffsetRange) bool {
		return r.From <= offset && offset < r.To
	})
}

// checkStillOnDisk checks that every acknowledged record of a log copy that is about to be destroyed is intact in
// another copy (I2). It parses the files itself, so that it shares no bookkeeping with the store or the audit.
func (w *World) checkStillOnDisk(n *node, doomed store.Copy) {
	p := doomed.Partition
	hidden := slices.ContainsFunc(w.nodes, func(n *node) bool { return n.lost || n.misplaced != nil })
	if hidden || w.inDirectory(p) || w.ledger.deleted[p.Topic] {
		return
	}
	dir := n.store.Where(doomed)
	only := w.intactRecords(n.mem, p, dir)
	for _, other := range w.nodes {
		for _, otherDir := range copyDirs(other.mem, p) {
			if len(only) == 0 || other == n && otherDir == dir {
				continue
			}
			for offset := range w.intactRecords(other.mem, p, otherDir) {
				delete(only, offset)
			}
		}
	}
	keep := w.truth.retention[p.Topic]
	for _, offset := range sortedOffsets(only) {
		if e := only[offset]; keep == 0 || w.now-e.at < keep-retentionSlack {
			w.violated("I2", "%s destroys the only intact copy of %s at %d of %s", n.id, e.id, offset, p)
			return
		}
	}
}

// copyDirs returns the active and quarantined directories of a log, also on a node that is down.
func copyDirs(fs vfs.FS, p cluster.PartitionID) []string {
	dirs := []string{activeDir(p)}
	quarantine := fmt.Sprintf("/data/quarantine/%d/%d", p.Topic, p.Index)
	names, _ := fs.List(quarantine) // mostly it does not exist
	for _, name := range names {
		dirs = append(dirs, quarantine+"/"+name)
	}
	return dirs
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// intactRecords returns the acknowledged records that have a frame with a valid checksum in a directory.
func (w *World) intactRecords(fs vfs.FS, p cluster.PartitionID, dir string) map[cluster.Offset]entry {
	const lengthAt, offsetAt, keyLengthAt, keyAt = 4, 8, 24, 28
	out := map[cluster.Offset]entry{}
	for _, name := range segmentsIn(fs, dir) {
		b, _ := content(fs, dir+"/"+name) // an unreadable file holds nothing
		for len(b) >= keyAt {
			size := offsetAt + int(binary.LittleEndian.Uint32(b[lengthAt:])&0xffffff)
			if size < keyAt || size > len(b) ||
				crc32.Checksum(b[lengthAt:size], castagnoli) != binary.LittleEndian.Uint32(b) {
				b = b[1:]
				continue
			}
			offset := cluster.Offset(binary.LittleEndian.Uint64(b[offsetAt:]))
			key := b[keyAt : keyAt+binary.LittleEndian.Uint32(b[keyLengthAt:])]
			if e, ok := w.ledger.logs[p][offset]; ok && e.id == w.lineage.name(p.Topic, string(key)) {
				out[offset] = e
			}
			b = b[size:]
		}
	}
	return out
}
