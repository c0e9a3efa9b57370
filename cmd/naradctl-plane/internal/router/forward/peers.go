package forward

import (
	"errors"
	"maps"
	"net"
	"time"
)

// The proxy acknowledges what a client sends, so the client's own TCP timeouts cannot detect a dead server, and the
// reverse. Keepalives cover only idle connections, and TCP_USER_TIMEOUT would also end the connection of a live peer
// that does not read. The proxy therefore asks the kernel whether each peer still acknowledges anything.
const (
	// probeInterval is the longest time for which the kernel sends nothing that a peer must acknowledge.
	probeInterval = 10 * time.Second
	// deadAfter is how long a peer may leave data or probes unacknowledged before it counts as dead.
	deadAfter         = 35 * time.Second
	peerCheckInterval = 5 * time.Second
	// keepaliveCount makes the kernel give up after 55 s. That is later than watchPeers, which ends both sides even
	// if no goroutine is reading from the dead one.
	keepaliveCount = 9
)

// probePeer makes the kernel contact a connection's peer regularly.
func probePeer(conn *net.TCPConn) {
	_ = conn.SetKeepAliveConfig(net.KeepAliveConfig{ // this fails only on a closed connection
		Enable: true, Idle: probeInterval, Interval: peerCheckInterval, Count: keepaliveCount,
	})
	limitBackoff(conn)
}

// peerState holds the kernel's TCP statistics about a connection's peer.
type peerState struct {
	// silence is the time since the peer's last segment, and sinceSent the time since data was last sent to it.
	silence, sinceSent time.Duration
	// probes counts the unanswered keepalives and window probes.
	probes                     int
	unacknowledged, windowOpen bool
	// unsent means that data still waits to be sent to the peer.
	unsent bool
	// closed means that the connection was reset, or has ended in both directions. Received data may still be unread.
	closed bool
	// acknowledged counts the bytes that the peer has received.
	acknowledged uint64
}

// awaitDelivery keeps a finished connection open while data still waits for a peer's receive window. The kernel resets
// a closed socket once its window probes have reached their longest interval, even if the peer answers them.
func (p *Proxy) awaitDelivery(client *net.TCPConn, l *link) {
	for retired := false; !retired && (peerStateOf(client).unsent || peerStateOf(l.server).unsent); {
		pause(p.life) // Close and checkPeers end the loop by closing both sides
		p.mu.Lock()
		retired = l.retired
		p.mu.Unlock()
	}
}

// dead reports whether the peer has long owed an answer. Silence alone proves nothing: while the window is closed, an
// older kernel probes or retransmits only every two minutes.
func (s peerState) dead() bool {
	return s.silence >= deadAfter && (s.probes >= 2 || s.unacknowledged && (s.windowOpen || s.sinceSent < s.silence))
}

func (p *Proxy) watchPeers() {
	for {
		select {
		case <-p.life.Done():
			return
		case <-time.After(peerCheckInterval):
			p.checkPeers(peerStateOf)
		}
	}
}

// checkPeers resets the connections with a peer that seems dead for the second time in a row. At the first check, its
// answer may have been in flight. checkPeers also resets the connections whose ending is overdue.
func (p *Proxy) checkPeers(stateOf func(*net.TCPConn) peerState) {
	p.mu.Lock()
	connected := maps.Clone(p.connected)
	p.mu.Unlock()
	for client, l := range connected {
		var dead net.Addr
		ofClient, ofServer := stateOf(client), stateOf(l.server)
		if ofServer.dead() {
			dead = l.server.RemoteAddr()
		} else if ofClient.dead() {
			dead = client.RemoteAddr()
		}
		takeErrors := func() error { return errors.Join(takeError(client), takeError(l.server)) }
		if again := l.suspect.Swap(dead != nil); again && dead != nil {
			p.warn("closing a connection, because %s has not answered for %s", dead, deadAfter)
		} else if !l.ending.overdue(ofClient, ofServer, takeErrors) {
			continue
		}
		reset(client)
		reset(l.server)
	}
}
