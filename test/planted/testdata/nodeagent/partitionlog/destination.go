package partitionlog

import (
	"context"
	"os"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// finalizeEdited rewrites staged segment i, and finalizes the copy against a manifest that agrees with the result.
func finalizeEdited(
	ctx context.Context, st *staging, m store.Manifest, i int, edit func([]store.Record) []store.Record,
) (cluster.Bytes, error) {
	m.Files = slices.Clone(m.Files)
	f := &m.Files[i]
	data := reframe(readSegment(st.dir+"/"+f.Name), func(records []store.Record) []store.Record {
		edited := edit(records)
		m.LEO += cluster.Offset(len(edited) - len(records))
		return edited
	})
	trigger.Must(st.Remove(f.Name))
	trigger.Must(st.Write(f.Name, 0, data))
	f.Size, f.Blocks, m.HWM = cluster.Bytes(len(data)), digestsOf(data), m.LEO
	trigger.Fire()
	return st.realFinalize(ctx, m)
}

// The records of one segment lose their keys.
//
//planted:bug staging-drops-keys log blind
//planted:wrap staging.Finalize
func dropKeys(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	return finalizeEdited(ctx, st, m, 1, func(records []store.Record) []store.Record {
		for i := range records {
			records[i].Key = nil
		}
		return records
	})
}

// The records of one segment get the time of their arrival.
//
//planted:bug staging-renews-times log blind
//planted:wrap staging.Finalize
func renewTimes(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	return finalizeEdited(ctx, st, m, len(m.Files)-1, func(records []store.Record) []store.Record {
		for i := range records {
			records[i].Time = time.Now().UnixMilli()
		}
		return records
	})
}

// Two records exchange their offsets.
//
//planted:bug staging-reorders-records log blind
//planted:wrap staging.Finalize
func reorderRecords(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	return finalizeEdited(ctx, st, m, 2, func(records []store.Record) []store.Record {
		records[3], records[10] = records[10], records[3]
		return records
	})
}

// The last record is staged twice, so the log is longer than the source's.
//
//planted:bug staging-repeats-last-record log blind
//planted:wrap staging.Finalize
func repeatLastRecord(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	return finalizeEdited(ctx, st, m, len(m.Files)-1, func(records []store.Record) []store.Record {
		return append(records, records[len(records)-1])
	})
}

// The state file takes each committed offset for the last record read, and stores the next one.
//
//planted:bug state-advances-groups log blind
//planted:wrap staging.seal
func advanceGroups(st *staging, m store.Manifest) error {
	m.Groups = slices.Clone(m.Groups)
	for i, g := range m.Groups {
		if !isNote(g.Group) {
			m.Groups[i].Offset++
			trigger.Fire()
		}
	}
	return st.realSeal(m)
}

// The state file gets a log start in the middle of the first segment. All files are intact.
//
//planted:bug state-raises-log-start log blind
//planted:wrap staging.seal
func raiseLogStart(st *staging, m store.Manifest) error {
	m.LogStart += 5
	trigger.Fire()
	return st.realSeal(m)
}

// A verified segment is lost when the copy is installed.
//
//planted:bug install-loses-segment log blind
//planted:wrap staging.Install
func loseSegment(st *staging, pending store.Pending) error {
	trigger.Must(os.Remove(st.dir + "/" + st.Files()[1].Name))
	trigger.Fire()
	return st.realInstall(pending)
}

// A verified segment is overwritten with valid frames of the same size when the copy is installed.
//
//planted:bug install-rewrites-record log blind
//planted:wrap staging.Install
func rewriteRecord(st *staging, pending store.Pending) error {
	path := st.dir + "/" + st.Files()[1].Name
	trigger.Must(os.WriteFile(path, reframe(readSegment(path), func(records []store.Record) []store.Record {
		records[0].Value = records[1].Value
		return records
	}), 0o600))
	trigger.Fire()
	return st.realInstall(pending)
}

func wasMoved(l *Log) bool { return l.copyID != store.Identity(l.p.Topic) }

// Opening a moved log applies a retention of one millisecond, so unexpired records are deleted. Only the first open
// does: no move can protect records from a later restart that deletes them.
//
//planted:bug open-expires-records log blind
//planted:wrap openLog
func expireOnOpen(
	s *Store, ps *partitionState, m *copyMeta, epoch cluster.Epoch, token *store.FreezeToken,
) (*Log, error) {
	l, err := realOpenLog(s, ps, m, epoch, token)
	if err == nil && wasMoved(l) && len(l.view.segs) > 1 && l.view.logStart == 0 {
		trigger.Must(l.deleteExpired(time.Now().UnixMilli() - 1))
		trigger.Fire()
	}
	return l, err
}

// Opening a moved log takes a group's highest acknowledgement for its committed offset. The state file was correct.
//
//planted:bug open-skips-unacknowledged log blind
//planted:wrap Log.restoreGroups
func skipUnacknowledged(l *Log, st *state) {
	l.realRestoreGroups(st)
	for name, g := range l.view.groups {
		if wasMoved(l) && len(g.acked) > 0 {
			l.view.setGroup(name, position{offset: g.acked[len(g.acked)-1].To, used: g.used})
			trigger.Fire()
		}
	}
}
