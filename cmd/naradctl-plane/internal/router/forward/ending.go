package forward

import (
	"errors"
	"sync"
	"syscall"
)

// stalledChecks is the number of checks, 30 s in all, for which the survivor of a broken connection may read nothing.
const stalledChecks = 6

// ending decides when to give up a connection that one peer has left. A relay finds a peer's end only behind that
// peer's buffered data, so a survivor that does not read would keep its session, and the session's locks, forever.
//
// The proxy gives up only where a direct connection would have been reset too. A half-closed connection, and a complete
// stream that waits for a slow reader, have no time limit. The type is safe for concurrent use.
type ending struct {
	mu sync.Mutex
	// broken means that a relay has failed. aborted means that a peer has reset the connection in mid-stream.
	broken, aborted bool
	// closed and acknowledged are from the previous check. stalled counts the consecutive checks without progress.
	closed       bool
	acknowledged uint64
	stalled      int
}

// isAbort reports whether a socket's error is a reset in mid-stream. For a reset after the FIN, Linux reports EPIPE.
func isAbort(err error) bool { return errors.Is(err, syscall.ECONNRESET) }

// note records a relay's result, and reports whether the relay has copied everything.
func (e *ending) note(err error) (complete bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.broken, e.aborted = e.broken || err != nil, e.aborted || isAbort(err)
	return err == nil
}

// overdue makes one periodic check, and reports whether to reset the connection. The survivor has at least one interval
// to read the other peer's last message. takeErrors clears the sockets' errors, so overdue calls takeErrors only when
// an abort leads to an immediate reset: a relay would otherwise mistake the abort for a regular end.
func (e *ending) overdue(client, server peerState, takeErrors func() error) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	wasClosed, acknowledged := e.closed, client.acknowledged+server.acknowledged
	if e.broken && acknowledged == e.acknowledged {
		e.stalled++
	} else {
		e.stalled = 0
	}
	e.closed, e.acknowledged = client.closed || server.closed, acknowledged
	return wasClosed && (e.aborted || e.stalled >= stalledChecks || isAbort(takeErrors()))
}
