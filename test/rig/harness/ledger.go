package harness

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// headerSize is the size of the header of each value: a producer id and a sequence number.
const headerSize = 12

// Ledger knows every record that was acknowledged and every delivery. It is safe for concurrent use.
type Ledger struct {
	mu struct {
		sync.Mutex
		producers []*account
		produce   []time.Duration
		failed    []string
		topics    map[string]*flow
		unknown   int
		// absent holds the records that a complete reading of their topic lacked.
		absent map[recordID]bool
	}
}

// recordID identifies a record by its producer and its sequence number.
type recordID struct{ producer, seq int }

// account is one producer's records, by number.
type account struct {
	topic     string
	acked     []bool
	delivered []uint16
	taken     map[uint64]bool
}

// missing reports whether a record was acknowledged, was not delivered, and still should be.
func (a *account) missing(seq uint64) bool {
	return a.acked[seq] && a.delivered[seq] == 0 && !a.taken[seq]
}

// flow tracks the delivery progress of one topic.
type flow struct {
	outstanding int
	since       time.Time
	maxGap      time.Duration
}

// NewLedger returns an empty ledger.
func NewLedger() *Ledger {
	l := &Ledger{}
	l.mu.topics = map[string]*flow{}
	l.mu.absent = map[recordID]bool{}
	return l
}

// Open returns the number of a new producer for a topic.
func (l *Ledger) Open(topic string) uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.topics[topic] == nil {
		l.mu.topics[topic] = &flow{}
	}
	l.mu.producers = append(l.mu.producers, &account{topic: topic})
	return uint32(len(l.mu.producers) - 1)
}

// Value fills b's head with a record's identity. b has at least 12 bytes.
func Value(b []byte, producer uint32, seq uint64) []byte {
	binary.BigEndian.PutUint32(b, producer)
	binary.BigEndian.PutUint64(b[4:], seq)
	return b
}

// Acknowledged notes that the records [from, to) of a producer were acknowledged after took.
func (l *Ledger) Acknowledged(producer uint32, from, to uint64, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.produce = append(l.mu.produce, took)
	a := l.mu.producers[producer]
	a.grow(to)
	f := l.mu.topics[a.topic]
	for i := from; i < to; i++ {
		a.acked[i] = true
		if a.missing(i) {
			if f.outstanding == 0 {
				f.since = time.Now()
			}
			f.outstanding++
		}
	}
}

func (a *account) grow(n uint64) {
	for uint64(len(a.acked)) < n {
		a.acked = append(a.acked, false)
		a.delivered = append(a.delivered, 0)
	}
}

// ProduceFailed notes a request that no agent accepted.
func (l *Ledger) ProduceFailed(why string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.failed = append(l.mu.failed, why)
}

// TakenAway excuses a record whose only copy the test destroyed. value must contain the record's header.
func (l *Ledger) TakenAway(topic string, value []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a, seq := l.find(value)
	if a == nil || a.topic != topic || a.taken[seq] {
		return
	}
	if a.missing(seq) {
		l.mu.topics[topic].outstanding--
	}
	if a.taken == nil {
		a.taken = map[uint64]bool{}
	}
	a.taken[seq] = true
}

// find returns the producer and the sequence number of a value, or nil if it is unknown.
func (l *Ledger) find(value []byte) (*account, uint64) {
	if len(value) < headerSize {
		return nil, 0
	}
	producer, seq := binary.BigEndian.Uint32(value), binary.BigEndian.Uint64(value[4:])
	if int(producer) >= len(l.mu.producers) {
		return nil, 0
	}
	a := l.mu.producers[producer]
	a.grow(seq + 1)
	return a, seq
}

// Delivered records the delivery of a value.
func (l *Ledger) Delivered(value []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a, seq := l.find(value)
	if a == nil {
		l.mu.unknown++
		return
	}
	f := l.mu.topics[a.topic]
	now := time.Now()
	if f.outstanding > 0 {
		f.maxGap = max(f.maxGap, now.Sub(f.since))
	}
	f.since = now
	if a.missing(seq) {
		f.outstanding--
	}
	a.delivered[seq]++
}

// Measured holds the latencies that clients saw during an interval.
type Measured struct {
	// Produce has the latency of each acknowledged request.
	Produce []time.Duration
	// ConsumeGap is the longest time without a delivery while a topic had undelivered records.
	ConsumeGap time.Duration
}

// Measure returns the latencies since the previous call, and resets them. The record accounts are kept.
func (l *Ledger) Measure() Measured {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := Measured{Produce: l.mu.produce}
	l.mu.produce = nil
	for _, f := range l.mu.topics {
		m.ConsumeGap = max(m.ConsumeGap, f.gap())
		f.maxGap, f.since = 0, time.Now()
	}
	return m
}

// gap returns the longest delivery gap, including the current one.
func (f *flow) gap() time.Duration {
	if f.outstanding == 0 {
		return f.maxGap
	}
	return max(f.maxGap, time.Since(f.since))
}

// Outstanding counts acknowledged records that were not delivered yet.
func (l *Ledger) Outstanding() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	for _, f := range l.mu.topics {
		n += f.outstanding
	}
	return n
}

// outstandingTopics returns the topics that have acknowledged and undelivered records.
func (l *Ledger) outstandingTopics() (topics []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for topic, f := range l.mu.topics {
		if f.outstanding > 0 {
			topics = append(topics, topic)
		}
	}
	return topics
}

// undelivered lists the records that Outstanding counts.
func (l *Ledger) undelivered() (records []recordID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for producer, a := range l.mu.producers {
		for seq := range a.acked {
			if a.missing(uint64(seq)) {
				records = append(records, recordID{producer, seq})
			}
		}
	}
	return records
}

func (l *Ledger) markAbsent(records []recordID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range records {
		l.mu.absent[id] = true
	}
}

// of returns a new ledger with a topic's acknowledged and unexcused records, all undelivered.
func (l *Ledger) of(topic string) *Ledger {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := NewLedger()
	for _, a := range l.mu.producers {
		id := out.Open(a.topic)
		for seq, acked := range a.acked {
			if at := uint64(seq); acked && a.topic == topic && !a.taken[at] {
				out.Acknowledged(id, at, at+1, 0)
			}
		}
	}
	return out
}

// AuditCopy consumes a following topic until it has seen every record acknowledged in its parent. The parent's
// producers must have stopped.
func (l *Load) AuditCopy(ctx context.Context, topic, follower string) (Tally, error) {
	audit := l.dialer.NewLoad(l.Ledger.of(topic), *l.agents.Load())
	reading, stop := context.WithCancel(ctx)
	for i := range 2 {
		audit.Consume(reading, follower, "audit", i)
	}
	err := audit.Drain(ctx)
	stop()
	audit.WaitConsumers()
	t := audit.Ledger.Tally()
	if err != nil {
		err = fmt.Errorf("read the records of %s from %s: %w: %s",
			topic, follower, err, strings.Join(t.FirstUnread, ", "))
	}
	return t, err
}

// Tally is the ledger's sum.
type Tally struct {
	Acknowledged, Delivered, Duplicates int
	// Lost counts the undelivered records that a complete reading of their topic lacked; see Load.FindLost. Unread
	// counts the other undelivered records, which consumers have skipped or had no time to read.
	Lost, Unread int
	// Taken counts undelivered records that TakenAway excused.
	Taken int
	// Unknown are deliveries of records that nobody produced.
	Unknown       int
	ProduceFailed []string
	ProduceP99    time.Duration
	ProduceMax    time.Duration
	ConsumeGapMax time.Duration
	// FirstLost and FirstUnread name some of the lost and the unread records.
	FirstLost, FirstUnread []string
}

// Faults returns the violations that no injected fault can excuse.
func (t Tally) Faults() (out []string) {
	if t.Acknowledged == 0 {
		out = append(out, "nothing was acknowledged: this has shown nothing")
	}
	if t.Lost > 0 {
		out = append(out, fmt.Sprintf("%d acknowledged records are lost: %s", t.Lost, strings.Join(t.FirstLost, ", ")))
	}
	if t.Unread > 0 {
		out = append(out, fmt.Sprintf("consumers had not read %d acknowledged records when the run ended: %s",
			t.Unread, strings.Join(t.FirstUnread, ", ")))
	}
	if t.Unknown > 0 {
		out = append(out, fmt.Sprintf("%d records were delivered that nobody produced", t.Unknown))
	}
	return out
}

// Refused reports failed produce requests. They are acceptable only if all agents were unreachable.
func (t Tally) Refused() []string {
	if len(t.ProduceFailed) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%d produce requests failed after every agent was tried; first: %s",
		len(t.ProduceFailed), t.ProduceFailed[0])}
}

// Tally sums up.
func (l *Ledger) Tally() Tally {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := Tally{Unknown: l.mu.unknown, ProduceFailed: slices.Clone(l.mu.failed)}
	for _, f := range l.mu.topics { // read the gaps first, because counting blocks deliveries
		t.ConsumeGapMax = max(t.ConsumeGapMax, f.gap())
	}
	for id, a := range l.mu.producers {
		for seq := range a.acked {
			if n := int(a.delivered[seq]); n > 1 {
				t.Duplicates += n - 1
			}
			if !a.acked[seq] {
				continue
			}
			t.Acknowledged++
			if a.delivered[seq] > 0 {
				t.Delivered++
				continue
			}
			if a.taken[uint64(seq)] {
				t.Taken++
				continue
			}
			count, first := &t.Unread, &t.FirstUnread
			if l.mu.absent[recordID{id, seq}] {
				count, first = &t.Lost, &t.FirstLost
			}
			*count++
			if len(*first) < 10 {
				*first = append(*first, fmt.Sprintf("%s: producer %d record %d", a.topic, id, seq))
			}
		}
	}
	t.ProduceP99 = Quantile(l.mu.produce, 0.99)
	t.ProduceMax = Quantile(l.mu.produce, 1)
	return t
}

// Quantile returns the q-quantile of ds for 0 ≤ q ≤ 1, or zero if ds is empty.
func Quantile(ds []time.Duration, q float64) time.Duration {
	if len(ds) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(ds))
	return s[min(len(s)-1, int(q*float64(len(s))))]
}
