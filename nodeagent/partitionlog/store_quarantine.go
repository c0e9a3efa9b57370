package partitionlog

import (
	"bytes"
	"context"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// quarantined returns the directory and segments of a quarantined copy.
func (s *Store) quarantined(p cluster.PartitionID, id store.Identity) (dir string, files []dirFile, err error) {
	ps := s.stateOf(p)
	ps.view.Lock()
	m := ps.view.quarantined[id]
	ps.view.Unlock()
	if m == nil {
		return "", nil, cluster.NotFound("partition %s has no copy of identity %d in quarantine", p, id)
	}
	dir = s.quarantineDir(p, id)
	files, _, err = readDir(s.fs, dir)
	s.retryClosed(dir, files)
	return dir, files, err
}

// ReadQuarantined implements store.PartitionStore. It skips damaged regions and delivers every readable record, then
// returns CORRUPT for the first damage.
func (s *Store) ReadQuarantined(
	p cluster.PartitionID, id store.Identity, from cluster.Offset, fn func(store.Record) error,
) error {
	dir, files, err := s.quarantined(p, id)
	if err != nil {
		return err
	}
	st, err := readState(s.reads, dir)
	if err != nil {
		st = &state{} // the records are readable without it
	}
	for _, g := range st.Segments {
		if g.Base >= st.LogStart && g.Size > 0 {
			files = withSegment(files, g.Base) // so that a missing file is reported
		}
	}
	var damage error
	for i, f := range files {
		if i+1 < len(files) && files[i+1].base <= from {
			continue
		}
		floor := st.syncedSize(f.base)
		x := extent{path: s.fs.PathJoin(dir, f.name), base: f.base, end: unknownEnd, size: max(f.size, floor)}
		if i+1 < len(files) {
			x.end = files[i+1].base
		}
		needed := cluster.OffsetRange{From: from, To: unknownEnd}
		found, err := s.surveyRetrying(context.Background(), x, needed, func(r store.Record) error {
			if r.Offset < from || IsPlaceholder(r) {
				return nil
			}
			r.Key, r.Value = bytes.Clone(r.Key), bytes.Clone(r.Value)
			return fn(r)
		})
		if err != nil {
			return err
		}
		if len(found.damage) > 0 && damage == nil {
			d := found.damage[0]
			torn, err := s.tornAt(x.path, x.size, d.Position, d.From)
			if x.end != unknownEnd || d.Position < floor || !torn || err != nil {
				damage = d
			}
		}
	}
	return damage
}

// QuarantinedManifest implements store.PartitionStore. Sizes and digests are those of the complete frames.
func (s *Store) QuarantinedManifest(p cluster.PartitionID, id store.Identity) (store.Manifest, error) {
	dir, files, err := s.quarantined(p, id)
	if err != nil {
		return store.Manifest{}, err
	}
	st, err := readState(s.reads, dir)
	if err != nil {
		return store.Manifest{}, corrupt(p, stateName, 0, "%v", err)
	}
	m := store.Manifest{LogStart: st.LogStart, LEO: st.LogStart, Groups: st.Groups, Progress: st.Progress}
	cuts := map[cluster.Offset]uint32{}
	for _, g := range st.Segments {
		cuts[g.Base] = g.Cut
	}
	for i, f := range files {
		path := s.fs.PathJoin(dir, f.name)
		sc, err := scan(context.Background(), s.reads, path, f.base, f.size)
		if err == nil && sc.chk.good < sc.size {
			sc, err = scan(context.Background(), s.reads, path, f.base, sc.chk.good)
		}
		if err != nil {
			return store.Manifest{}, fmt.Errorf("manifest of quarantined partition %s: %w", p, err)
		}
		last := i+1 == len(files)
		if !last && (sc.chk.good != f.size || sc.chk.next != files[i+1].base) {
			return store.Manifest{}, corrupt(p, f.name, sc.chk.good,
				"ends at record %d, the next segment begins with %d", sc.chk.next, files[i+1].base)
		}
		m.LEO = max(m.LEO, sc.chk.next)
		if sc.chk.good == 0 {
			continue
		}
		g := segment{cut: cuts[f.base]}
		m.Files = append(m.Files, store.File{
			Name: f.name, Identity: g.identity(id), Size: cluster.Bytes(sc.chk.good), BaseOffset: f.base,
			Sealed: !last, Blocks: sc.hash.Blocks(), LastRecordTime: sc.chk.last,
		})
	}
	m.HWM = m.LEO
	if st.Hidden {
		m.HWM = min(st.HWM, m.LEO)
	}
	return m, nil
}
