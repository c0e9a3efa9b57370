package sim

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// accounts is the oracle of the incident scenario. Its invariant: an acknowledged record is served, or the status is
// not OK and its commands recover the record. It knows only the acknowledgements, the commands and the disks.
//
// The limits are:
//   - A record is excused if an incident destroys its last copy, or if the operator discards a copy that was listed as
//     kept for that decision. A log's staged or unflipped copy counts as a copy only once its move is ready.
//   - The status may be OK for detectionLimit after all nodes are back.
//   - A disk rollback must be noticed only if the node had reported the lost records, and restarts with a controller.
type accounts struct {
	acked, excused keySet
	// lastUsed is when each copy of the service was last served by its owner.
	lastUsed  map[heldCopy]time.Duration
	discarded map[heldCopy]bool
}

const detectionLimit = 15 * time.Second

type keySet = map[string]bool

func newAccounts() accounts {
	return accounts{
		acked: keySet{}, excused: keySet{}, lastUsed: map[heldCopy]time.Duration{}, discarded: map[heldCopy]bool{},
	}
}

// compareKeys orders keys by their numbers.
func compareKeys(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// recordsOf returns the records that a host serves of a log, by offset.
func (h *agentHost) recordsOf(p cluster.PartitionID) map[cluster.Offset]string {
	out := map[cluster.Offset]string{}
	if !h.up() {
		return out
	}
	l, err := h.store.Log(p)
	if err != nil {
		return out
	}
	for from := l.LogStart(); ; {
		records, err := l.Read(from, 1000, 1<<20)
		if err != nil || len(records) == 0 {
			return out
		}
		for _, r := range records {
			out[r.Offset], from = string(r.Key), r.Offset+1
		}
	}
}

// served returns the records that a client can read from the owners, in any topic.
func (in *incidents) served() keySet {
	found := keySet{}
	in.state().Read(func(r fsm.Reader) {
		for a := range r.Assignments() {
			t, _ := r.Topic(a.Partition.Topic)
			h := in.hostOf(a.Owner)
			for _, key := range h.recordsOf(a.Partition) {
				found[key] = true
			}
			if at := h.service.parts[cluster.FormatPartition(t.Name, a.Partition.Index)]; at != nil && at.file != nil {
				in.check(findServiceKeys(at.file.Name(), found))
			}
		}
	})
	return found
}

// unserved returns the acknowledged records that are not served. An excused record counts if a copy of it has survived.
func (in *incidents) unserved() (missing []string) {
	served := in.served()
	var kept keySet
	for key, acked := range in.acked {
		if !acked || served[key] {
			continue
		}
		if in.excused[key] && kept == nil {
			kept = in.inCopies(nil)
		}
		if !in.excused[key] || kept[key] {
			missing = append(missing, key)
		}
	}
	slices.SortFunc(missing, compareKeys)
	return missing
}

func (in *incidents) check(err error) {
	if err != nil {
		in.w.violated("I2", "read a disk: %v", err)
	}
}

func findServiceKeys(root string, found keySet) error {
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.Name() != keysFile {
			return err
		}
		keys, err := readKeys(filepath.Dir(path))
		for _, key := range keys {
			found[key] = true
		}
		return err
	})
}

// addCopies adds the records in a host's copies to found. The host may be down.
func (in *incidents) addCopies(h *agentHost, found keySet) {
	if in.services {
		in.check(findServiceKeys(h.files, found))
		return
	}
	disk := h.mem.PowerCut(nil)
	s, err := partitionlog.Open(partitionlog.Options{Dir: "/data", FS: disk, RetentionInterval: -1})
	if in.check(err); err != nil {
		return
	}
	copies, err := s.Copies()
	for _, c := range copies {
		if c.Place != store.Staged && c.Pending == nil {
			err = errors.Join(err, findKeys(disk, s.Where(c), found))
		}
	}
	in.check(errors.Join(err, s.Shutdown()))
}

// inCopies returns the records in the copies of all hosts but one, which may be nil.
func (in *incidents) inCopies(except *agentHost) keySet {
	found := keySet{}
	for _, h := range in.hosts {
		if h != except && !h.lost {
			in.addCopies(h, found)
		}
	}
	return found
}

// onDisk returns the records in the copies and the queue of a host that is down.
func (in *incidents) onDisk(h *agentHost) keySet {
	found := keySet{}
	in.addCopies(h, found)
	db, err := nodeagent.OpenDB(nodeagent.DBOptions{Dir: "/agent", NodeID: h.id, FS: h.dbmem.PowerCut(nil)})
	if err == nil {
		err = dataplane.Queued(db.Pebble(), []byte(nodeagent.IngressPrefix),
			func(_ cluster.PartitionID, r store.Record) { found[string(r.Key)] = true })
		err = errors.Join(err, db.Close())
	}
	in.check(err)
	return found
}

// destroyed excuses the records of which a host had the last copy, and which it no longer has.
func (in *incidents) destroyed(h *agentHost, before, after keySet) {
	elsewhere := in.inCopies(h)
	for key := range before {
		if !after[key] && !elsewhere[key] {
			in.excused[key] = true
		}
	}
}

// reportedLog is a log as its owner served it before its last heartbeats.
type reportedLog struct {
	cluster.Assignment
	records map[cluster.Offset]string
}

// awaitReport returns the logs that a host serves, once its heartbeats have reported them.
func (in *incidents) awaitReport(p *proc, h *agentHost) (logs []reportedLog) {
	for _, a := range in.assignments() {
		if a.Owner == h.id && a.Opened && !a.Moving() {
			logs = append(logs, reportedLog{a, h.recordsOf(a.Partition)})
		}
	}
	in.w.faultsOver = true // so that no loop of the agent stalls
	defer func() { in.w.faultsOver = false }()
	p.sleep(7 * time.Second)
	if beats := h.beats; !waitFor(p, 5*time.Second, func() bool { return h.beats >= beats+2 }) {
		return nil
	}
	return logs
}

// checkRollbackNoticed runs when a rolled-back host has started. If reported records are gone, the status must be
// degraded, and their offsets must not name other records.
func (in *incidents) checkRollbackNoticed(p *proc, h *agentHost, reported []reportedLog) {
	w, lost, noticed := in.w, false, false
	if !waitFor(p, detectionLimit, func() bool { return h.beats >= 2 }) {
		w.violated("liveness", "%s does not register after its rollback", h.id)
	}
	waitFor(p, detectionLimit, func() bool {
		p.sleep(2 * time.Second)
		noticed = in.status(p).GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_DEGRADED
		return noticed
	})
	for _, old := range reported {
		if in.assignments()[old.Partition.Index].OwnerEpoch != old.OwnerEpoch {
			continue
		}
		now := h.recordsOf(old.Partition)
		for _, offset := range slices.Sorted(maps.Keys(old.records)) {
			key := old.records[offset]
			if lost = lost || in.excused[key]; now[offset] != "" && now[offset] != key {
				w.violated("I2", "%s serves %s at %d of %s, where it had reported %s",
					h.id, now[offset], offset, old.Partition, key)
			}
		}
	}
	if lost && !noticed {
		w.violated("status", "%s has lost records that it had reported, and the status is not degraded", h.id)
	} else if lost {
		in.cover("rollback noticed")
	}
}

// checkOwnersRestored runs after a restore. A partition that was not moving must wait for its last owner. An earlier
// owner would reuse offsets, which the check for served records misses, because the newer records are salvaged.
func (in *incidents) checkOwnersRestored(before []cluster.Assignment) {
	for i, a := range in.assignments() {
		if was := before[i]; was.Opened && !was.Moving() && !a.Unconfirmed && a.Owner != was.Owner {
			in.w.violated("I1", "after the restore, %s owns %s instead of %s", a.Owner, a.Partition, was.Owner)
		}
	}
}
