package forward

import (
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// onEitherSide runs a test on a forwarded connection twice: first the client is the peer that ends, then the server.
func onEitherSide(t *testing.T, test func(p *testProxy, ending, survivor *net.TCPConn)) {
	for _, side := range []string{"client", "server"} {
		t.Run(side, func(t *testing.T) {
			p, accepted := start(t, roomy), make(chan *net.TCPConn)
			p.Route([]string{backend(t, func(conn *net.TCPConn) { accepted <- conn; <-t.Context().Done() })})
			ending := p.client(0)
			survivor := <-accepted
			if side == "server" {
				ending, survivor = survivor, ending
			}
			test(p, ending, survivor)
		})
	}
}

// fill writes until the buffers on the way to the other peer are full.
func fill(conn *net.TCPConn) {
	buf := make([]byte, 1<<20)
	for n := 1; n > 0; {
		_ = conn.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		n, _ = conn.Write(buf)
	}
}

func (p *testProxy) awaitReset(conn *net.TCPConn) {
	eventually.Holds(p.t, "the surviving peer is reset", func() bool {
		p.checkPeers(peerStateOf)
		return peerStateOf(conn).closed
	})
	p.awaitConnections(0)
}

func TestDeathReachesAPeerThatDoesNotRead(t *testing.T) {
	for _, bothFull := range []bool{true, false} {
		onEitherSide(t, func(p *testProxy, ending, survivor *net.TCPConn) {
			if fill(ending); bothFull {
				fill(survivor)
			}
			reset(ending)
			p.awaitReset(survivor)
		})
	}
}

// endWithBacklog ends a peer's stream regularly, and leaves the relay blocked with the stream's tail. It returns the
// length of the stream.
func (p *testProxy) endWithBacklog(ending, survivor *net.TCPConn) int64 {
	const size = 256 << 10
	must.OK(p.t, survivor.SetReadBuffer(32<<10))
	eventually.Holds(p.t, "the connection is forwarded", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		for client, l := range p.connected {
			for _, conn := range []*net.TCPConn{client, l.server} {
				must.OK(p.t, conn.SetWriteBuffer(4<<10))
				must.OK(p.t, conn.SetReadBuffer(size))
			}
		}
		return len(p.connected) == 1
	})
	must.Get(ending.Write(make([]byte, size)))
	must.OK(p.t, ending.CloseWrite())
	eventually.Holds(p.t, "the proxy has received the stream", func() bool {
		s := peerStateOf(ending)
		return !s.unsent && !s.unacknowledged
	})
	return size
}

func TestWriterToAClosedPeerIsReset(t *testing.T) {
	onEitherSide(t, func(p *testProxy, ending, survivor *net.TCPConn) {
		p.endWithBacklog(ending, survivor)
		must.OK(p.t, ending.Close())
		fill(survivor)
		p.awaitReset(survivor)
	})
}

func TestCompleteStreamWaitsForASlowReader(t *testing.T) {
	for _, then := range []func(ending, survivor *net.TCPConn){
		func(_, _ *net.TCPConn) {},
		func(_, survivor *net.TCPConn) { _ = survivor.CloseWrite() },
		// A host that has forgotten a closed socket answers the proxy's keepalive with a reset.
		func(ending, _ *net.TCPConn) { reset(ending) },
	} {
		onEitherSide(t, func(p *testProxy, ending, survivor *net.TCPConn) {
			size := p.endWithBacklog(ending, survivor)
			then(ending, survivor)
			for range 1000 {
				p.checkPeers(peerStateOf)
			}
			if n, err := io.Copy(io.Discard, survivor); n != size || err != nil {
				p.t.Errorf("got %d of %d bytes, %v", n, size, err)
			}
		})
	}
}

func TestSurvivorThatKeepsReadingIsNotReset(t *testing.T) {
	var e ending
	e.note(unix.EPIPE)
	for check := range uint64(100) {
		survivor := peerState{acknowledged: 1 + check/stalledChecks}
		if e.overdue(peerState{closed: true}, survivor, func() error { return nil }) {
			t.Fatalf("reset at check %d", check)
		}
	}
}
