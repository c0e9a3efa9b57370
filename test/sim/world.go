package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/history"
)

// World is one simulated cluster: the event queue, the virtual clock, the random source and the hosts. Events run one
// at a time on the goroutine that calls Run.
type World struct {
	Seed   uint64
	opts   Options
	rng    *rand.Rand
	now    time.Duration
	events eventHeap
	order  uint64
	count  uint64
	// began is the start of a run in a synctest bubble, and zero in other runs.
	began time.Time
	// leaseTTL and deadAfter are the controllers' timeouts.
	leaseTTL, deadAfter time.Duration

	net   *network
	ctls  []*controller
	nodes []*node
	ops   *operator
	truth *truth
	// restores is set in the restore scenario.
	restores *restores
	// stalls is set in the stall scenario.
	stalls *stalls
	// lasting is set in the lasting-fault scenario.
	lasting *lasting
	// incidents is set in the incident scenario, together with restores.
	incidents *incidents
	growth    growth
	ledger    *ledger
	// stored holds the keys that services have acknowledged. Their files are under dir.
	stored map[cluster.PartitionID][]string
	dir    string
	// flippedTo has the flips that allow a standby's promotion, and warm counts those promotions.
	flippedTo map[ownership]bool
	warm      int
	// damages counts the staged segments that were damaged, and repairs the audits that repaired one.
	damages, repairs int
	// directories marks the topics in the directory store, and directoryFlips counts their flips.
	directories    map[cluster.TopicID]bool
	directoryFlips int
	// tick is how far each event advances the clock of a bubble that does not follow the virtual time.
	tick time.Duration
	// reassured marks the moves whose destination has learned that its copy is not the last one.
	reassured map[cluster.MoveID]bool
	// originKnown holds the moves whose destination has learned, before any deletion, that the topic is not adopted.
	originKnown map[cluster.MoveID]bool
	// auditPassed holds the last result that each move's source has tried to report.
	auditPassed map[cluster.MoveID]bool
	// cutovers records which moves must wait for the operator.
	cutovers *cutovers
	// lineage tracks the origin of the records in following topics.
	lineage *lineage
	// watches records every node's watch events.
	watches *history.Watches
	// register records the operations on assignments. undecided counts the histories that were too hard to check.
	register  *register
	undecided int
	// faultsOver is set once the fault phase has ended.
	faultsOver bool

	trace     traceRing
	violation *Violation
	// reboots counts the evacuated nodes that became safe to stop.
	reboots int
	// reused counts the moves that have taken data from an old copy, and passedOn those that got an ended move's.
	reused, passedOn int
	// handedOver, ackedAfterMove and overtaken are the counts of the same names in Result.
	handedOver, ackedAfterMove, overtaken int
}

// Violation is the first failed check of a run.
type Violation struct {
	Invariant string
	Text      string
	At        time.Duration
}

// Error implements error.
func (v *Violation) Error() string {
	return fmt.Sprintf("%s violated at %s: %s", v.Invariant, v.At, v.Text)
}

type event struct {
	at    time.Duration
	order uint64
	fn    func()
}

func (e event) before(other event) bool {
	return e.at < other.at || e.at == other.at && e.order < other.order
}

// eventHeap is a binary min-heap. It avoids container/heap, which would allocate for every event.
type eventHeap []event

func (h *eventHeap) push(e event) {
	*h = append(*h, e)
	s, i := *h, len(*h)-1
	for ; i > 0 && e.before(s[(i-1)/2]); i = (i - 1) / 2 {
		s[i] = s[(i-1)/2]
	}
	s[i] = e
}

func (h *eventHeap) pop() event {
	s, n := *h, len(*h)-1
	first, last, i := s[0], s[n], 0
	for child := 1; child < n; i, child = child, 2*child+1 {
		if child+1 < n && s[child+1].before(s[child]) {
			child++
		}
		if last.before(s[child]) {
			break
		}
		s[i] = s[child]
	}
	s[i], s[n] = last, event{}
	*h = s[:n]
	return first
}

// after runs fn once d has passed on the world's clock.
func (w *World) after(d time.Duration, fn func()) {
	w.order++
	w.events.push(event{w.now + max(d, 0), w.order, fn})
}

// step runs the next event. It returns false if there is none, or after a violation.
func (w *World) step() bool {
	if len(w.events) == 0 || w.violation != nil {
		return false
	}
	e := w.events.pop()
	w.now = w.reach(e.at)
	w.count++
	e.fn()
	return w.violation == nil
}

// reach returns the time at which an event runs. In a synctest bubble it keeps time.Now equal to the virtual time, and
// lets goroutines finish. Production code that sleeps on a timer there stalls the whole world, so events can be late.
func (w *World) reach(at time.Duration) time.Duration {
	if w.began.IsZero() {
		time.Sleep(w.tick)
		return at
	}
	time.Sleep(at - time.Since(w.began))
	synctest.Wait()
	return time.Since(w.began)
}

func (w *World) runUntil(end time.Duration, done func() bool) bool {
	for len(w.events) > 0 && w.events[0].at <= end {
		if !w.step() {
			return false
		}
		if done != nil && done() {
			return true
		}
	}
	if w.violation == nil {
		w.now = max(w.now, end)
	}
	return done == nil && w.violation == nil
}

// violated records the first violation; the run ends with it.
func (w *World) violated(invariant, format string, args ...any) {
	if w.violation == nil {
		w.violation = &Violation{invariant, fmt.Sprintf(format, args...), w.now}
		w.log("VIOLATION %s: %s", invariant, w.violation.Text)
	}
}

// chance returns true with a probability of n percent, and never after the fault phase.
func (w *World) chance(n int) bool { return !w.faultsOver && w.rng.IntN(100) < n }

// permille is like chance, with n in thousandths.
func (w *World) permille(n int) bool { return !w.faultsOver && w.rng.IntN(1000) < n }

func (w *World) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(w.rng.Int64N(int64(hi-lo)+1))
}

func pick[T any](w *World, list []T) T { return list[w.rng.IntN(len(list))] }

// traceRing keeps the most recent trace lines and a hash of the whole trace.
type traceRing struct {
	lines []string
	at    int
	hash  xxh3.Hasher
}

const traceLines = 400

func (w *World) log(format string, args ...any) {
	line := fmt.Sprintf("%10.4f %s", w.now.Seconds(), strings.ReplaceAll(fmt.Sprintf(format, args...), w.dir, ""))
	t := &w.trace
	_, _ = t.hash.WriteString(line)
	if w.opts.Trace != nil {
		_, _ = fmt.Fprintln(w.opts.Trace, line)
	}
	if len(t.lines) < traceLines {
		t.lines = append(t.lines, line)
		return
	}
	t.lines[t.at] = line
	t.at = (t.at + 1) % traceLines
}

// Tail returns the last lines of the trace, oldest first.
func (w *World) Tail() []string {
	return append(slices.Clone(w.trace.lines[w.trace.at:]), w.trace.lines[:w.trace.at]...)
}

// clock is a host's monotonic clock, with its own offset and drift.
type clock struct {
	w      *World
	offset time.Duration
	// drift is in parts per million.
	drift int64
}

func (c clock) now() time.Duration {
	return c.offset + c.w.now + time.Duration(int64(c.w.now)/1_000_000*c.drift)
}

// until returns the world time that must pass for this clock to reach at.
func (c clock) until(at time.Duration) time.Duration {
	d := at - c.now()
	return d - time.Duration(int64(d)/1_000_000*c.drift)
}

func (w *World) newClock() clock {
	return clock{w, w.between(time.Second, time.Hour), w.rng.Int64N(2001) - 1000}
}

// digest returns a hash of a revision's changes.
func digest(rc cluster.RevisionChanges) string {
	var out strings.Builder
	for _, c := range rc.Changes {
		switch {
		case c.Node != nil:
			fmt.Fprintf(&out, "node %+v;", *c.Node)
		case c.Assignment != nil:
			fmt.Fprintf(&out, "assignment %+v;", *c.Assignment)
		case c.Outcome != nil:
			fmt.Fprintf(&out, "outcome %+v;", *c.Outcome)
		case c.Topic != nil:
			fmt.Fprintf(&out, "topic %+v;", *c.Topic)
		case c.Settings != nil:
			fmt.Fprintf(&out, "settings %+v;", *c.Settings)
		case c.Controller != nil:
			fmt.Fprintf(&out, "controller %+v;", *c.Controller)
		default:
			fmt.Fprintf(&out, "%+v %+v %d %s %s;", c.AssignmentRemoved, c.OutcomeRemoved, c.TopicRemoved, c.NodeRemoved,
				c.ControllerRemoved)
		}
	}
	return fmt.Sprintf("%x", xxh3.HashString128(out.String()).Bytes())
}

// topics lists the topics that exist, by id.
func (w *World) topics() []cluster.Topic {
	var out []cluster.Topic
	for _, id := range sortedKeys(w.truth.view.Topics, cmp.Compare[cluster.TopicID]) {
		out = append(out, w.truth.view.Topics[id])
	}
	return out
}

// logs lists the topics in the log store.
func (w *World) logs() []cluster.Topic {
	return slices.DeleteFunc(w.topics(), func(t cluster.Topic) bool { return t.Store != "" })
}

func (w *World) partitions() []cluster.PartitionID {
	return sortedKeys(w.truth.view.Assignments, cluster.PartitionID.Compare)
}

func sortedKeys[K interface{ comparable }, V any](m map[K]V, cmp func(a, b K) int) []K {
	keys := make([]K, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.SortFunc(keys, cmp)
	return keys
}

// moveKey identifies a move of a partition.
type moveKey struct {
	p cluster.PartitionID
	m cluster.MoveID
}
