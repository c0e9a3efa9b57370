package history

import (
	"fmt"
	"slices"
	"sync"
)

// The guarantees of a watch.
const (
	Ordered      = "ordered"      // revisions never go back within a stream
	Unique       = "unique"       // no revision comes twice within a stream
	Atomic       = "atomic"       // a revision arrives in one message and is the same on every stream
	Reliable     = "reliable"     // no revision is skipped
	Resumable    = "resumable"    // a resumed stream continues with the next revision
	Bookmarkable = "bookmarkable" // a bookmark or snapshot covers every revision up to its own
)

// Violation is a broken guarantee.
type Violation struct {
	Promise string
	Stream  string
	Text    string
}

// String names promise and stream.
func (v Violation) String() string {
	return fmt.Sprintf("watch is not %s: %s: %s", v.Promise, v.Stream, v.Text)
}

// Watches collects streams that have the same filter. Call Check at the end to find skipped revisions by comparing
// them. The zero value is ready. It is safe for concurrent use, but each Stream belongs to one goroutine.
type Watches struct {
	mu struct {
		sync.Mutex
		// history has the content of every revision that a stream showed.
		history    map[uint64]string
		streams    []*Stream
		violations []Violation
	}
}

// span is a range of revisions, (after, upTo], that a stream claims to have delivered completely.
type span struct {
	after, upTo uint64
	// begun is the guarantee that is violated if the span's first revision is missing.
	begun string
	seen  []uint64
}

// Stream records one watcher, through all its reconnections.
type Stream struct {
	log  *Watches
	name string
	// at is the revision up to which everything was delivered.
	at      uint64
	partial bool
	partRev uint64
	spans   []span
}

// Stream returns the record of a new watcher.
func (l *Watches) Stream(name string) *Stream {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := &Stream{log: l, name: name}
	l.mu.streams = append(l.mu.streams, s)
	return s
}

// Commit records a revision's content from an authoritative source, such as the state machine. Omit revisions that
// watchers do not see.
func (l *Watches) Commit(rev uint64, content string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.content("the state", rev, content)
}

// content records a revision's content, or compares it with the recorded one. The caller holds mu.
func (l *Watches) content(stream string, rev uint64, content string) {
	if l.mu.history == nil {
		l.mu.history = map[uint64]string{}
	}
	if old, ok := l.mu.history[rev]; ok && old != content {
		l.violate(stream, Atomic, "revision %d is %q here, %q elsewhere", rev, content, old)
		return
	}
	l.mu.history[rev] = content
}

func (l *Watches) violate(stream, promise, format string, args ...any) {
	l.mu.violations = append(l.mu.violations, Violation{promise, stream, fmt.Sprintf(format, args...)})
}

// Open records a connection that resumes after a revision; zero requests a snapshot.
func (s *Stream) Open(after uint64) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	s.partial = false
	if after == 0 {
		return
	}
	if after != s.at {
		s.log.violate(s.name, Resumable, "resumed after %d, shown up to %d", after, s.at)
	}
	s.at = after
	s.begin(Resumable)
}

// begin starts a span at the current position.
func (s *Stream) begin(why string) {
	if n := len(s.spans); n > 0 && s.spans[n-1].upTo == s.at && why == Resumable {
		return // the last span continues
	}
	s.spans = append(s.spans, span{after: s.at, upTo: s.at, begun: why})
}

// Snapshot takes one part of a snapshot of a revision.
func (s *Stream) Snapshot(rev uint64, first, last bool) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	switch {
	case first == s.partial:
		s.log.violate(s.name, Atomic, "snapshot of revision %d: a part says first=%t", rev, first)
	case s.partial && rev != s.partRev:
		s.log.violate(s.name, Atomic, "a part of revision %d in a snapshot of revision %d", rev, s.partRev)
	case rev < s.at:
		s.log.violate(s.name, Ordered, "a snapshot of revision %d after revision %d", rev, s.at)
	}
	s.partial, s.partRev = !last, rev
	if last {
		s.at = rev
		s.begin(Bookmarkable)
	}
}

// Delta records a revision. content must encode its changes identically on every stream.
func (s *Stream) Delta(rev uint64, content string) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	s.log.content(s.name, rev, content)
	switch {
	case s.partial:
		s.log.violate(s.name, Atomic, "revision %d inside a snapshot of revision %d", rev, s.partRev)
		return
	case len(s.spans) == 0:
		s.log.violate(s.name, Resumable, "revision %d before a snapshot", rev)
		return
	case rev == s.at && slices.Contains(s.spans[len(s.spans)-1].seen, rev):
		s.log.violate(s.name, Unique, "revision %d came twice", rev)
		return
	case rev <= s.at:
		s.log.violate(s.name, Ordered, "revision %d after revision %d", rev, s.at)
		return
	}
	x := &s.spans[len(s.spans)-1]
	x.seen, x.upTo, s.at = append(x.seen, rev), rev, rev
}

// Progress records a bookmark: everything up to rev was delivered.
func (s *Stream) Progress(rev uint64) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	switch {
	case s.partial:
		s.log.violate(s.name, Atomic, "progress to revision %d inside a snapshot of revision %d", rev, s.partRev)
		return
	case len(s.spans) == 0:
		s.log.violate(s.name, Resumable, "progress to revision %d before a snapshot", rev)
		return
	case rev < s.at:
		s.log.violate(s.name, Ordered, "progress to revision %d after revision %d", rev, s.at)
		return
	}
	s.spans[len(s.spans)-1].upTo, s.at = rev, rev
}

// Check compares each stream with the union of all streams, and returns every violation.
func (l *Watches) Check() []Violation {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := slices.Clone(l.mu.violations)
	all := make([]uint64, 0, len(l.mu.history))
	for rev := range l.mu.history {
		all = append(all, rev)
	}
	slices.Sort(all)
	for _, s := range l.mu.streams {
		for _, x := range s.spans {
			out = append(out, s.missed(x, all)...)
		}
	}
	return out
}

// missed lists the revisions of a span that the stream left out.
func (s *Stream) missed(x span, all []uint64) (out []Violation) {
	from, _ := slices.BinarySearch(all, x.after+1)
	for _, rev := range all[from:] {
		if rev > x.upTo {
			break
		}
		if slices.Contains(x.seen, rev) {
			continue
		}
		promise := Reliable
		switch {
		case len(x.seen) == 0 || rev > x.seen[len(x.seen)-1]:
			promise = Bookmarkable
		case rev < x.seen[0]:
			promise = x.begun
		}
		out = append(out,
			Violation{promise, s.name, fmt.Sprintf("revision %d is left out between %d and %d", rev, x.after, x.upTo)})
	}
	return out
}
