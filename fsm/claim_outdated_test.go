package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// The main test in this file plays every history of up to three steps on a real state machine, with the backup at every
// point, and models what each step leaves on the nodes' disks. Its oracle is the order in which the copies were opened.

// modelCopy is a copy on a node's disk.
type modelCopy struct {
	node     string
	identity uint64
	// active is false for a pending, stranded or quarantined copy.
	active, forced, gone bool
	markers              []*storagev1.ClaimMarker
}

// modelOpening is one opening of a copy.
type modelOpening struct {
	*modelCopy
	epoch uint64
}

// history is the life of one partition.
type history struct {
	s           *script
	name, store string
	steps       []string
	backupAt    int
	topic       uint64
	ring        string // the order in which the partition visits the nodes
	copies      []*modelCopy
	owner       *modelCopy
	openings    []modelOpening // oldest first
	removed     bool
}

// Steps are named after how far they get. "move" leaves its source unaware of the flip.
var (
	logSteps     = []string{"install", "flip", "move", "audit", "reclaim", "force"}
	serviceSteps = append(slices.Clone(logSteps), "replace", "revert")
	// A released copy leaves as little behind as one that was deleted and erased.
	lastSteps = []string{"delete", "release"}
)

func (h *history) String() string {
	steps := slices.Insert(slices.Clone(h.steps), h.backupAt, "BACKUP")
	return fmt.Sprintf("store %q, %s", h.store, strings.Join(steps, " "))
}

func (h *history) assignment() (*storagev1.PartitionRef, cluster.Assignment) {
	return h.s.partition(h.name + "/0")
}

func (h *history) incarnation(node string) (inc uint64) {
	h.s.m.Read(func(r Reader) { inc = uint64(r.st.nodes[cluster.NodeID(node)].Incarnation) })
	return inc
}

// whileDead runs a command for which the owner must be dead, and then lets its node register again.
func (h *history) whileDead(run func(incarnation uint64)) {
	node := h.owner.node
	inc := h.incarnation(node)
	h.s.takes(&storagev1.MarkDead{NodeId: node, Incarnation: inc})
	run(inc)
	h.s.takes(&storagev1.RegisterNode{NodeId: node, StoreId: "s" + node, Incarnation: inc + 1, Address: node + ":1"})
}

// arrive puts a copy on a node, which quarantines its earlier ones.
func (h *history) arrive(node string, identity uint64) *modelCopy {
	for _, c := range h.copies {
		c.active = c.active && c.node != node
	}
	c := &modelCopy{node: node, identity: identity}
	h.copies = append(h.copies, c)
	return c
}

// start opens a copy at the current owner epoch.
func (h *history) start(c *modelCopy) {
	_, a := h.assignment()
	h.owner, c.active = c, true
	h.openings = append(h.openings, modelOpening{c, uint64(a.OwnerEpoch)})
}

func (h *history) serve(c *modelCopy) {
	h.start(c)
	p, a := h.assignment()
	h.s.takes(&storagev1.ReportOpened{Partition: p, NodeId: c.node, Epoch: uint64(a.OwnerEpoch)})
}

func (h *history) play(step string) {
	if _, a := h.assignment(); !a.Opened {
		h.serve(h.owner)
	}
	p, a := h.assignment()
	source := h.owner
	to := string(h.ring[(strings.Index(h.ring, source.node)+1)%len(h.ring)])
	switch step {
	case "delete", "release":
		h.s.takes(&storagev1.DeleteTopic{TopicId: h.topic})
		h.removed, source.active, source.gone = true, false, step == "release"
		return
	case "replace":
		h.whileDead(func(inc uint64) {
			h.s.takes(&storagev1.ReplacePartition{
				Partition: p, ExpectEpoch: uint64(a.Epoch), Incarnation: inc, Owner: to,
			})
		})
		_, a = h.assignment()
		h.serve(h.arrive(to, a.Fresh))
		return
	}
	if a.Failed() {
		h.s.takes(&storagev1.ResolveFailedMove{Partition: p, ExpectEpoch: uint64(a.Epoch)})
		_, a = h.assignment()
	}
	h.s.takes(&storagev1.SetTarget{Partition: p, ExpectOwner: source.node, ExpectEpoch: uint64(a.Epoch), Target: to})
	_, a = h.assignment()
	move := uint64(a.MoveID)
	marker := &storagev1.ClaimMarker{MoveId: move, Destination: to}
	source.markers = append(source.markers, marker)
	arrived := h.arrive(to, move)
	switch step {
	case "install":
		h.s.takes(&storagev1.CancelMove{Partition: p, MoveId: move})
		return
	case "force":
		h.whileDead(func(inc uint64) {
			h.s.takes(&storagev1.ForceCompleteMove{Partition: p, MoveId: move, SourceIncarnation: inc})
		})
		arrived.forced = true
		h.serve(arrived)
		return
	}
	h.s.takes(&storagev1.GrantHandoff{
		Partition: p, MoveId: move, NodeId: source.node, Incarnation: h.incarnation(source.node),
		NonceHash: hashOf("x"),
	})
	h.s.takes(&storagev1.CompleteMove{Partition: p, MoveId: move, Handoff: 1, Nonce: nonceOf("x")})
	switch step {
	case "flip":
		h.owner, arrived.active = arrived, true
	case "revert":
		h.start(arrived)
		_, a = h.assignment()
		h.s.takes(&storagev1.ReportOpenFailed{
			Partition: p, MoveId: move, NodeId: to, ExpectEpoch: uint64(a.Epoch), Unchanged: true,
		})
		arrived.active, source.markers = false, nil
		h.serve(source)
	default:
		h.serve(arrived)
		marker.Served = step != "move" && h.store != ""
		if step == "reclaim" {
			h.s.takes(&storagev1.ReportReclaimed{Partition: p, MoveId: move, NodeId: source.node})
			source.active, source.gone = false, true
		}
	}
}

// lastOpening returns the index of the last opening that matches, or -1.
func (h *history) lastOpening(match func(*modelCopy) bool) int {
	for i, o := range slices.Backward(h.openings) {
		if match(o.modelCopy) {
			return i
		}
	}
	return -1
}

// claims returns what a node's agent reports. If its disk is not mounted, only its database is left.
func (h *history) claims(node string, mounted bool) (out []*storagev1.ClaimRecord) {
	last := h.lastOpening(func(c *modelCopy) bool { return c.node == node })
	for _, c := range h.copies {
		r := &storagev1.ClaimRecord{TopicId: h.topic, Identity: c.identity}
		present := c.node == node && mounted && !c.gone
		if present {
			r.Active, r.Forced, r.Markers = c.active, c.forced, c.markers
		}
		if last >= 0 && h.openings[last].modelCopy == c {
			r.OpenedEpoch, r.TopicRemoved = h.openings[last].epoch, h.removed && c == h.owner
		}
		if present || r.OpenedEpoch != 0 {
			out = append(out, r)
		}
	}
	return out
}

// allHistories returns each sequence of steps once for each position of the backup.
func allHistories(store string, steps []string) (out []*history) {
	var extend func(prefix []string)
	extend = func(prefix []string) {
		ended := len(prefix) > 0 && slices.Contains(lastSteps, prefix[len(prefix)-1])
		for at := range len(prefix) + 1 {
			if !ended || at < len(prefix) {
				out = append(out, &history{store: store, steps: prefix, backupAt: at, ring: "abc"})
			}
		}
		for _, step := range slices.Concat(steps, lastSteps) {
			if !ended && len(prefix) < 3 {
				extend(append(slices.Clone(prefix), step))
			}
		}
	}
	extend(nil)
	return out
}

// playHistories plays them side by side. After the backup, the partitions visit the nodes in the order of ring.
func playHistories(t *testing.T, histories []*history, ring string) (backup []byte) {
	s := scripted(t)
	s.takes(&storagev1.RaiseLevel{Level: 4})
	join := func(node string) {
		s.run(fmt.Sprintf("register id=%s store=s%[1]s inc=1", node))
		stores := StoreRecords([]cluster.NodeStore{{Name: "redis", Fits: "7"}})
		s.takes(&storagev1.SetNodeStores{NodeId: node, Incarnation: 1, Stores: stores})
	}
	for _, node := range "abc" {
		join(string(node))
	}
	for i, h := range histories {
		h.s, h.name = s, fmt.Sprint("t", i)
		s.takes(&storagev1.CreateTopic{Name: h.name, Store: h.store, Owners: []string{"a"}})
		h.topic = s.topic(h.name)
		h.owner = h.arrive("a", h.topic)
		for _, step := range h.steps[:h.backupAt] {
			h.play(step)
		}
	}
	backup = s.backup()
	join("d")
	for _, h := range histories {
		h.ring = ring
		if len(h.steps) == 0 {
			h.serve(h.owner)
		}
		for _, step := range h.steps[h.backupAt:] {
			h.play(step)
		}
	}
	return backup
}

// report registers a node with a restored state and sends its claims.
func report(s *script, histories []*history, node string, incarnation uint64, mounted bool) {
	s.takes(&storagev1.RegisterNode{NodeId: node, StoreId: "s" + node, Incarnation: incarnation, Address: node + ":1"})
	cmd := &storagev1.ClaimPartitions{NodeId: node, Incarnation: incarnation, Last: true}
	for _, h := range histories {
		cmd.Claims = append(cmd.Claims, h.claims(node, mounted)...)
	}
	s.takes(cmd)
}

// checkSafe fails if the partition is confirmed, although a reporting node opened it after the owner's copy.
func (h *history) checkSafe(t *testing.T, s *script, reported, unmounted string) {
	_, a := s.partition(h.name + "/0")
	if a.Unconfirmed {
		return
	}
	i := slices.IndexFunc(h.copies, func(c *modelCopy) bool {
		return c.node == string(a.Owner) && c.active && c.node != unmounted
	})
	chosen := -1 // an empty copy, or none
	switch {
	case i >= 0 && h.copies[i] == h.owner:
		return
	case i >= 0:
		chosen = h.lastOpening(func(c *modelCopy) bool { return c == h.copies[i] })
	}
	if last := h.lastOpening(func(c *modelCopy) bool { return strings.Contains(reported, c.node) }); last > chosen {
		t.Fatalf("%v: after the claims of %s, %s is confirmed, but %s served the partition later",
			h, reported, a.Owner, h.openings[last].node)
	}
}

// checkResolved fails unless the true owner is confirmed. If the topic was removed, status must be able to say so.
func (h *history) checkResolved(t *testing.T, s *script, unmounted string) {
	if h.owner.node == unmounted && h.lastOpening(func(c *modelCopy) bool { return c == h.owner }) < 0 {
		return // it has taken no writes, so its source may have been confirmed while it was missing
	}
	_, a := s.partition(h.name + "/0")
	var missing MissingCopy
	var newest cluster.NodeID
	s.m.Read(func(r Reader) {
		missing, _ = r.MissingCopy(a)
		newest = r.NewestCopy(a.Partition)
	})
	switch owner := cluster.NodeID(h.owner.node); {
	case h.removed && (!a.Unconfirmed || missing != MissingCopy{Node: owner, TopicRemoved: true}):
		t.Fatalf("%v: the assignment is %+v, and the missing copy %+v", h, a, missing)
	case h.removed:
	case a.Unconfirmed && !strings.Contains(h.ring, "d"):
		t.Fatalf("%v: all copies were reported, and the partition is unconfirmed", h)
	case a.Unconfirmed && newest != owner:
		t.Fatalf("%v: the operator is advised to choose %q, want %s", h, newest, owner)
	case !a.Unconfirmed && a.Owner != owner:
		t.Fatalf("%v: %s is confirmed, want %s", h, a.Owner, owner)
	}
}

// Every prefix of an order of reports is also the case in which the other nodes are down.
func TestI1RestoreNeverConfirmsAnOutdatedCopy(t *testing.T) {
	need.Slow(t)
	for ring, orders := range map[string][]string{
		"abc":  {"abc", "bca", "cba"},
		"adbc": {"abcd", "dcba"}, // the backup does not know d
	} {
		histories := append(allHistories("", logSteps), allHistories("redis", serviceSteps)...)
		backup := playHistories(t, histories, ring)
		for _, order := range orders {
			for _, unmounted := range append(strings.Split(order, ""), "") {
				t.Run(order+" without the disk of "+unmounted, func(t *testing.T) {
					s := imported(t, backup)
					for i, node := range strings.Split(order, "") {
						report(s, histories, node, 1e6, node != unmounted)
						for _, h := range histories {
							h.checkSafe(t, s, order[:i+1], unmounted)
						}
					}
					if unmounted != "" {
						report(s, histories, unmounted, 1e6+1, true)
					}
					for _, h := range histories {
						h.checkResolved(t, s, unmounted)
					}
				})
			}
		}
	}
}

// restoredDatabase restores a backup in which a serves db/0, and returns a function that sends a node's one claim.
func restoredDatabase(t *testing.T) (s *script, topic uint64, claim func(string, *storagev1.ClaimRecord)) {
	s = withDatabase(t)
	s.takes(&storagev1.RaiseLevel{Level: 4})
	topic = s.topic("db")
	s = imported(t, s.backup())
	return s, topic, func(node string, r *storagev1.ClaimRecord) {
		s.run(fmt.Sprintf("register id=%s store=s%[1]s inc=9", node))
		r.TopicId = topic
		s.takes(&storagev1.ClaimPartitions{
			NodeId: node, Incarnation: 9, Last: true, Claims: []*storagev1.ClaimRecord{r},
		})
	}
}

// An earlier restore returned the service to a's old copy while b was down. A higher identity must not undo that.
func TestI1SecondRestoreKeepsTheCopyThatWasServedLast(t *testing.T) {
	for name, c := range map[string]struct {
		newer *storagev1.ClaimRecord
		want  string
	}{
		"quarantined":  {&storagev1.ClaimRecord{Identity: 500, OpenedEpoch: 4}, "a"},
		"still active": {&storagev1.ClaimRecord{Identity: 500, OpenedEpoch: 4, Active: true}, "?"},
		"never opened": {&storagev1.ClaimRecord{Identity: 500, Active: true}, "?"},
	} {
		t.Run(name, func(t *testing.T) {
			s, topic, claim := restoredDatabase(t)
			claim("a", &storagev1.ClaimRecord{Identity: topic, OpenedEpoch: rebaseStep / 2, Active: true})
			claim("b", c.newer)
			s.is(topic, c.want)
			s.m.Read(func(r Reader) {
				if got := r.NewestCopy(cluster.PartitionID{Topic: cluster.TopicID(topic)}); got != "a" {
					t.Errorf("the newest copy is on %q, want a", got)
				}
			})
		})
	}
}

// The nominal owner is alive, but the copy to serve is in quarantine on another node.
func TestUnconfirmedServiceCanBeReplacedOnAnyNode(t *testing.T) {
	s, topic, claim := restoredDatabase(t)
	claim("a", &storagev1.ClaimRecord{Identity: topic, OpenedEpoch: 1, Active: true})
	claim("b", &storagev1.ClaimRecord{Identity: 500, OpenedEpoch: 2, TopicRemoved: true})
	s.is(topic, "?")
	p, a := s.partition("db/0")
	s.takes(&storagev1.ReplacePartition{
		Partition: p, ExpectEpoch: uint64(a.Epoch), Incarnation: 9, Owner: "b", Directory: "/var/lib/db.away",
	})
	s.is(topic, "b")
}

// Forgetting a lost owner recreates its log, although another node remembers that it once served the partition.
func TestForgottenOwnerOverridesEarlierOpenings(t *testing.T) {
	h := &history{steps: []string{"reclaim"}, backupAt: 1, ring: "abc"}
	s := imported(t, playHistories(t, []*history{h}, "abc"))
	report(s, []*history{h}, "a", 9, true)
	report(s, []*history{h}, "c", 9, true)
	s.is(h.topic, "?")
	p, a := s.partition(h.name + "/0")
	s.takes(&storagev1.ForgetNode{NodeId: "b", Incarnation: 1, Replacements: []*storagev1.Replacement{
		{Partition: p, ExpectEpoch: uint64(a.Epoch), Owner: "c"},
	}})
	s.is(h.topic, "c")
}

// Node a owns db/0 according to the backup, and does not report.
func TestOnlyANewerCopySurvivesItsNominalOwner(t *testing.T) {
	movedTo := func(node string) []*storagev1.ClaimMarker {
		return []*storagev1.ClaimMarker{{MoveId: 600, Destination: node}}
	}
	for name, c := range map[string]struct {
		claim *storagev1.ClaimRecord
		want  bool
	}{
		"newer":                  {&storagev1.ClaimRecord{Identity: 500, Active: true}, true},
		"older than the backup":  {&storagev1.ClaimRecord{Identity: 1, Active: true}, false},
		"quarantined":            {&storagev1.ClaimRecord{Identity: 500}, false},
		"may have moved back":    {&storagev1.ClaimRecord{Identity: 500, Active: true, Markers: movedTo("a")}, false},
		"may have moved onwards": {&storagev1.ClaimRecord{Identity: 500, Active: true, Markers: movedTo("z")}, false},
	} {
		s, _, claim := restoredDatabase(t)
		claim("b", c.claim)
		_, a := s.partition("db/0")
		if got := Get(s.m, func(r Reader) bool { return r.SurvivesOwner(a) }); got != c.want {
			t.Errorf("%s: it survives: %t", name, got)
		}
	}
}

// The destination has released the service, and runs a release that records no openings.
func TestI1MarkerOfAServedMoveVetoesItsCopy(t *testing.T) {
	for served, want := range map[bool]string{false: "a", true: "?"} {
		s, topic, claim := restoredDatabase(t)
		marker := &storagev1.ClaimMarker{MoveId: 500, Destination: "b", Served: served}
		claim("a", &storagev1.ClaimRecord{Identity: topic, Active: true, Markers: []*storagev1.ClaimMarker{marker}})
		s.claim(topic, "b")
		s.is(topic, want)
	}
}
