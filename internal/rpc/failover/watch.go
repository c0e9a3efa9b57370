package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Event is one step of a watch.
type Event[C any] struct {
	Revision uint64
	// Reset means that Changes are the whole state at Revision.
	Reset   bool
	Changes []C
}

// Message is the common interface of watch responses.
type Message interface {
	GetRevision() uint64
	GetSnapshot() *planev1.Snapshot
	GetDelta() *planev1.Delta
}

// Stream returns the next message of an open stream. The stream ends with the context that it was opened with.
type Stream func() (Message, error)

// StreamOf returns a generated stream as a Stream.
func StreamOf[M Message](s interface{ Receive() (M, error) }, err error) (Stream, error) {
	return func() (Message, error) { return s.Receive() }, err
}

// Watch delivers a snapshot and then every revision, complete and in order. It resumes after a broken connection or a
// controller failure, with a Reset if its revision has been compacted. Call Run once.
type Watch[C any] struct {
	Pool  *Pool
	Conns *Conns
	// Open opens a stream that resumes after a revision. Zero requests a snapshot.
	Open func(ctx context.Context, at *connect.Client, after uint64) (Stream, error)
	// Convert converts changes to the event's type.
	Convert func([]*planev1.Change) ([]C, error)
	// Revision is that of the last event that was handled.
	Revision uint64
	// Idle is how long a stream may be silent before another one is opened.
	Idle time.Duration
	// Failed is called after each round in which no controller provided a stream, and when the watch restarts because
	// its revision was compacted.
	Failed func(error)
	// EndOnRevocation makes Run return, instead of retrying, when the caller loses access to an open stream.
	EndOnRevocation bool
	// Cluster, if set, returns the ClusterHeader that Conns sends. The watch starts over from a snapshot when the
	// cluster changes, because revisions of different clusters are unrelated.
	Cluster func() string

	cluster string    // the cluster that Revision belongs to, if known
	partial *Event[C] // an incomplete snapshot
	mu      struct {
		sync.Mutex
		cancel context.CancelFunc // of the stream in progress
		heard  time.Time          // time of its last message, or of its start
	}
}

// maxSnapshotChanges bounds the changes buffered for one snapshot.
const maxSnapshotChanges = 4_000_000

// errLeft ends a stream after yield has returned false.
var errLeft = errors.New("the watcher stopped")

// Run passes events to yield, reconnecting as needed. Run returns nil once yield returns false, and an error if ctx
// ends, the request is invalid, or EndOnRevocation applies.
func (w *Watch[C]) Run(ctx context.Context, yield func(Event[C]) bool) error {
	wait := backoff.New(50*time.Millisecond, 2*time.Second)
	for {
		progressed, err := w.round(ctx, yield)
		switch {
		case errors.Is(err, errLeft):
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case DetailOf(err).GetReason() == planev1.ErrorReason_ERROR_REASON_INVALID:
			return err
		case progressed && w.EndOnRevocation && DetailOf(err).GetReason() == planev1.ErrorReason_ERROR_REASON_FORBIDDEN:
			return err
		case progressed:
			wait.Reset()
		default:
			w.Failed(err)
		}
		if !wait.Wait(ctx) {
			return ctx.Err()
		}
	}
}

// round tries the controllers in turn until one delivers a message.
func (w *Watch[C]) round(ctx context.Context, yield func(Event[C]) bool) (progressed bool, err error) {
	nobody := &UnreachableError{Party: "controller"}
	addresses := w.Pool.ForWatches()
	var refusal error // more useful to report than a controller that is down
	for _, address := range addresses {
		progressed, err = w.stream(ctx, address, yield)
		if errors.Is(err, errLeft) || ctx.Err() != nil {
			return progressed, err
		}
		switch DetailOf(err).GetReason() {
		case planev1.ErrorReason_ERROR_REASON_INVALID:
			return progressed, err
		case planev1.ErrorReason_ERROR_REASON_REVISION_COMPACTED:
			w.Revision = 0
			return false, err
		case planev1.ErrorReason_ERROR_REASON_UNSPECIFIED:
			w.Pool.Silent(address)
			w.Conns.CloseIdle()
			nobody.Attempts = append(nobody.Attempts, Attempt{address, err})
		default:
			w.Pool.Passed(address)
			refusal = err
		}
		if progressed {
			return true, err
		}
	}
	if len(nobody.Attempts) == len(addresses) {
		return false, nobody
	}
	return false, refusal
}

// stream runs one stream to its end, and reports whether anything arrived on it.
func (w *Watch[C]) stream(ctx context.Context, address string, yield func(Event[C]) bool) (progressed bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.heard(cancel)
	// A connection that silently drops packets never fails, so cancel an idle stream.
	idle := time.AfterFunc(w.Idle, cancel)
	defer idle.Stop()
	w.partial = nil
	next, err := w.Open(ctx, connect.NewClient(w.Conns.At(address)), w.Revision)
	if err != nil {
		return false, err
	}
	for {
		m, err := next()
		if errors.Is(err, io.EOF) {
			err = errors.New("the controller ended the stream")
		}
		if err != nil {
			return progressed, err
		}
		progressed = true
		if w.clusterChanged() {
			w.Revision = 0
			return progressed, errors.New("the controllers now belong to another cluster")
		}
		// Time spent in yield does not count as idle.
		idle.Stop()
		e, err := w.fold(m)
		if err != nil {
			w.Revision = 0
			return progressed, err
		}
		if e != nil {
			w.Revision = e.Revision
			if !yield(*e) {
				return progressed, errLeft
			}
		}
		w.heard(cancel)
		idle.Reset(w.Idle)
	}
}

// clusterChanged reports whether the cluster is unrelated to that of the previous message.
func (w *Watch[C]) clusterChanged() bool {
	if w.Cluster == nil {
		return false
	}
	before := w.cluster
	w.cluster = w.Cluster()
	return before != "" && before != w.cluster && !Related(before, w.cluster)
}

func (w *Watch[C]) heard(cancel context.CancelFunc) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.cancel, w.mu.heard = cancel, time.Now()
}

// Suspect cancels the current stream if it has been silent for the given duration. Safe for concurrent use.
func (w *Watch[C]) Suspect(silent time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.cancel != nil && time.Since(w.mu.heard) >= silent {
		w.mu.cancel()
	}
}

// fold takes one message, and returns the event that it completes, if any.
func (w *Watch[C]) fold(m Message) (*Event[C], error) {
	s, in := m.GetSnapshot(), m.GetDelta().GetChanges()
	if s != nil {
		in = s.GetChanges()
	}
	changes, err := w.Convert(in)
	switch {
	case err != nil:
		return nil, fmt.Errorf("watch: %w", err)
	case s != nil:
		return w.snapshot(m.GetRevision(), s, changes)
	case w.partial != nil:
		return nil, fmt.Errorf("watch: revision %d inside a snapshot of revision %d",
			m.GetRevision(), w.partial.Revision)
	case m.GetRevision() <= w.Revision:
		// A lagging controller may repeat revisions that another one has sent.
		return nil, nil
	}
	return &Event[C]{Revision: m.GetRevision(), Changes: changes}, nil
}

func (w *Watch[C]) snapshot(revision uint64, s *planev1.Snapshot, changes []C) (*Event[C], error) {
	switch {
	case s.GetFirst():
		w.partial = &Event[C]{Revision: revision, Reset: true}
	case w.partial == nil || w.partial.Revision != revision:
		return nil, fmt.Errorf("watch: the snapshot of revision %d is missing its first part", revision)
	}
	w.partial.Changes = append(w.partial.Changes, changes...)
	if len(w.partial.Changes) > maxSnapshotChanges {
		return nil, errors.New("watch: the snapshot is too large; watch fewer topics")
	}
	if !s.GetLast() {
		return nil, nil
	}
	e := w.partial
	w.partial = nil
	return e, nil
}
