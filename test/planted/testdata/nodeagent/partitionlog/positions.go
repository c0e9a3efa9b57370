package partitionlog

import (
	"slices"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var firstGroups sync.Map

// The groups of the first manifest are reused, so acknowledgements during the copy are lost.
//
//planted:bug manifest-misses-late-acknowledgements log blind
//planted:wrap Store.Manifest
func missLateAcknowledgements(s *Store, p cluster.PartitionID, known []store.File) (store.Manifest, error) {
	m, err := s.realManifest(p, known)
	if err != nil || len(m.Groups) == 0 {
		return m, err
	}
	cached, _ := firstGroups.LoadOrStore(p, m)
	first := cached.(store.Manifest)
	if !slices.Equal(first.Groups, m.Groups) {
		trigger.Fire()
	}
	m.Groups, m.Progress = slices.Clone(first.Groups), slices.Clone(first.Progress)
	return m, nil
}

// A group without out-of-order acknowledgements inherits those of the last group that has some, and skips these
// records. Clients consume at the new owner.
//
//planted:bug state-shares-acknowledgements busy-log blind
//planted:wrap staging.seal
func shareAcknowledgements(st *staging, m store.Manifest) error {
	if len(m.Progress) > 0 {
		acked := m.Progress[len(m.Progress)-1].Acked
		m.Progress = nil
		for _, g := range m.Groups {
			if !isNote(g.Group) {
				m.Progress = append(m.Progress, store.GroupProgress{Group: g.Group, Acked: acked})
				trigger.Fire()
			}
		}
	}
	return st.realSeal(m)
}

// Opening a moved log resumes at its last record instead of after it, so the next append overwrites that record.
//
//planted:bug open-overwrites-last-record busy-log blind
//planted:wrap Log.recoverActive
func resumeAtLastRecord(l *Log, st *state, proven map[string]*scanResult, reached cluster.Offset) error {
	if err := l.realRecoverActive(st, proven, reached); err != nil || len(proven) == 0 {
		return err
	}
	g := l.view.segs[len(l.view.segs)-1]
	data := reframe(readSegment(l.path(g.name))[:g.size], func(records []store.Record) []store.Record {
		return records[:len(records)-1]
	})
	g.size, g.run = int64(len(data)), new(store.Digests)
	g.run.Add(data)
	trigger.Fire()
	return l.recoverEnds(st, l.view.leo-1)
}
