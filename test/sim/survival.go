package sim

import (
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// survival checks the invariant of the restore scenario: an acknowledged record stays on some disk, unless the latest
// operator's commands that could have reached its agent allow its deletion. It knows only the commands, the records
// and the bytes on the disks.
type survival struct {
	acked []acknowledged
	// deletedIn holds the last cluster, by index, in which the operator deleted each topic.
	deletedIn map[cluster.TopicID]int
	// retentions holds the operator's retentions in order. Each is unique, so a value identifies its command.
	retentions []time.Duration
	// retentionOf names the topic of each.
	retentionOf []string
	// reached holds the latest such command for a topic that is known to have reached a node, by index.
	reached map[nodeTopic]int
	// reportable holds the latest command that any node with a copy knew at the last restore. Its claim carries that
	// command to every node of the restored cluster.
	reportable map[cluster.TopicID]int
	held       map[nodeTopic]bool
	expired    map[string]bool
}

// acknowledged is a record, with the cluster whose routes its node had when it accepted the record.
type acknowledged struct {
	key     string
	topic   cluster.Topic
	cluster int
	node    cluster.NodeID
}

type nodeTopic struct {
	node  cluster.NodeID
	topic cluster.TopicID
}

func newSurvival() survival {
	return survival{
		deletedIn: map[cluster.TopicID]int{}, reached: map[nodeTopic]int{}, reportable: map[cluster.TopicID]int{},
		held: map[nodeTopic]bool{}, expired: map[string]bool{},
	}
}

// newRetention returns a unique retention just above base.
func (r *restores) newRetention(topic string, base time.Duration) time.Duration {
	r.retentions = append(r.retentions, base+time.Duration(len(r.retentions)))
	r.retentionOf = append(r.retentionOf, topic)
	return r.retentions[len(r.retentions)-1]
}

func (r *restores) noteDeletion(id cluster.TopicID) { r.deletedIn[id] = len(r.bases) - 1 }

// noteView records which commands a node has seen for the topics that it has partitions of. r may be nil.
func (r *restores) noteView(n *node) {
	if r == nil {
		return
	}
	for id, t := range n.evidence.topics {
		k := nodeTopic{n.id, id}
		r.reached[k] = max(r.reached[k], slices.Index(r.retentions, t.Retention))
	}
}

// noteRestore records which retention commands the nodes can report to the restored cluster. A node that has no copy of
// a topic may forget that topic's commands.
func (r *restores) noteRestore() {
	clear(r.reportable)
	for _, n := range r.w.nodes {
		r.noteCopies(n)
	}
	for k, command := range r.reached {
		if r.held[k] {
			r.reportable[k.topic] = max(r.reportable[k.topic], command)
		} else {
			delete(r.reached, k)
		}
	}
}

// noteCopies records the topics that a running node has an active copy of.
func (r *restores) noteCopies(n *node) {
	if !n.up() {
		return
	}
	maps.DeleteFunc(r.held, func(k nodeTopic, _ bool) bool { return k.node == n.id })
	copies, _ := n.all.Copies()
	for _, c := range copies {
		if _, recorded := n.evidence.topics[c.Partition.Topic]; recorded && c.Place == store.Active &&
			c.Pending == nil {
			r.held[nodeTopic{n.id, c.Partition.Topic}] = true
		}
	}
}

// watchExpiry returns a function that checks what a node's retention has deleted in between. r may be nil.
func (r *restores) watchExpiry(n *node, copies []store.Copy) (check func()) {
	var checks []func()
	for _, c := range copies {
		l, err := n.store.Log(c.Partition)
		if r == nil || err != nil || c.Place != store.Active {
			continue
		}
		records, _ := l.Read(l.LogStart(), 1000, 1<<20)
		checks = append(checks, func() {
			for _, record := range records {
				if record.Offset < l.LogStart() {
					r.checkExpired(n, c.Partition.Topic, record)
				}
			}
		})
	}
	return func() {
		for _, check := range checks {
			check()
		}
	}
}

func (r *restores) checkExpired(n *node, id cluster.TopicID, record store.Record) {
	first := r.reached[nodeTopic{n.id, id}]
	if r.clusterAt(n.view.Revision) == len(r.bases)-1 {
		first = max(first, r.reportable[id])
	}
	name := r.acked[slices.IndexFunc(r.acked, func(a acknowledged) bool { return a.topic.ID == id })].topic.Name
	allowed := time.Duration(math.MaxInt64)
	for i := first; i < len(r.retentions); i++ {
		if r.retentionOf[i] == name {
			allowed = min(allowed, r.retentions[i])
		}
	}
	if age := n.now().Sub(time.UnixMilli(record.Time)); age < allowed-time.Millisecond {
		r.w.violated("I9", "%s expires %s of topic %d at the age of %s; the latest commands allow %s",
			n.id, record.Key, id, age, allowed)
	}
	r.expired[string(record.Key)] = true
}

// recordKey matches a key together with the start of its value, which consists of zeros. A key alone is so short that
// a checksum can spell one.
var recordKey = regexp.MustCompile(`(<\d+>)\x00{8}`)

// checkSurvival looks for every acknowledged record in the nodes' files and queues.
func (r *restores) checkSurvival() {
	stored := map[string]bool{}
	for _, n := range r.w.nodes {
		err := dataplane.Queued(n.db.Pebble(), []byte(nodeagent.IngressPrefix),
			func(_ cluster.PartitionID, record store.Record) { stored[string(record.Key)] = true })
		if err == nil {
			err = findKeys(n.mem, "/data", stored)
		}
		if err != nil {
			r.w.violated("I2", "%s: %v", n.id, err)
		}
	}
	for _, a := range r.acked {
		// A deletion does not cover records that were accepted after a restore had undone it.
		last, deleted := r.deletedIn[a.topic.ID]
		if !stored[a.key] && !r.expired[a.key] && (!deleted || last < a.cluster) {
			r.w.violated("I9", "%s of topic %s, %d, which %s acknowledged in cluster %d, is on no disk",
				a.key, a.topic.Name, a.topic.ID, a.node, a.cluster)
		}
	}
}

func findKeys(fs vfs.FS, path string, found map[string]bool) error {
	info, err := fs.Stat(path)
	if err != nil {
		return err
	}
	if info.IsDir() {
		names, err := fs.List(path)
		for i := 0; i < len(names) && err == nil; i++ {
			err = findKeys(fs, fs.PathJoin(path, names[i]), found)
		}
		return err
	}
	f, err := fs.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	content, err := io.ReadAll(f)
	for _, match := range recordKey.FindAllSubmatch(content, -1) {
		found[string(match[1])] = true
	}
	return err
}
