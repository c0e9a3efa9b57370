package network

import (
	"syscall"
	"time"
)

// socket is the kernel's side of a connection.
type socket interface {
	// stats returns false if the connection is closed, or the system has no such statistics.
	stats() (socketStats, bool)
	// setLimit sets the sending rate in bytes per second, or removes the limit if the rate is unlimited.
	setLimit(rate float64)
}

// socketStats describes the sending half of a connection. Sizes are in bytes.
type socketStats struct {
	// delivered is the total that the peer has acknowledged, and unsent is waiting in the socket's buffer.
	delivered, inFlight, unsent int64
	roundTrip, minRoundTrip     time.Duration
	// receiverLimited is the total time for which the peer's window has kept the socket from sending.
	receiverLimited time.Duration
}

// blockedSince reports whether the receiver's buffer is full, and the receiver has acknowledged nothing meanwhile.
func (s socketStats) blockedSince(before socketStats) bool {
	return s.receiverLimited > before.receiverLimited && s.delivered == before.delivered
}

// tcpSocket implements socket with system calls.
type tcpSocket struct{ raw syscall.RawConn }
