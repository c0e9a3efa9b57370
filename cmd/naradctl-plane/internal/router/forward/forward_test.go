package forward

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

var roomy = Limits{Connections: 100, Wait: time.Minute}

type testProxy struct {
	*Proxy
	t   *testing.T
	log sync.Map
}

func start(t *testing.T, limits Limits, addresses ...string) *testProxy {
	p := &testProxy{t: t}
	if addresses == nil {
		addresses = []string{"127.0.0.1:0"}
	}
	p.Proxy = must.Get(Listen(addresses, limits, func(format string, args ...any) {
		p.log.Store(fmt.Sprintf(format, args...), true)
	}))
	t.Cleanup(p.Close)
	return p
}

func (p *testProxy) wantLog(text string) {
	p.t.Helper()
	for line := range p.log.Range {
		if strings.Contains(line.(string), text) {
			return
		}
	}
	p.t.Errorf("%q was not logged", text)
}

func (p *testProxy) address(listener int) string {
	return fmt.Sprint("127.0.0.1:", p.Addresses()[listener].Port())
}

func (p *testProxy) client(listener int) *net.TCPConn {
	conn := must.Get(net.Dial("tcp", p.address(listener))).(*net.TCPConn)
	must.OK(p.t, conn.SetDeadline(time.Now().Add(time.Minute)))
	p.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (p *testProxy) awaitConnections(n int) {
	eventually.Holds(p.t, fmt.Sprint(n, " connections"), func() bool { return len(p.slots) == n })
}

// wantReset connects, and checks that the proxy resets the connection. The dial itself may see that.
func (p *testProxy) wantReset() {
	p.t.Helper()
	conn, err := net.Dial("tcp", p.address(0))
	if err == nil {
		defer conn.Close()
		_, err = io.ReadAll(conn)
	}
	if !errors.Is(err, syscall.ECONNRESET) {
		p.t.Errorf("got %v, want a reset", err)
	}
}

func backend(t *testing.T, serve func(*net.TCPConn)) string {
	ln := must.Get(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			go func() {
				defer conn.Close()
				serve(conn.(*net.TCPConn))
			}()
		}
	}()
	return ln.Addr().String()
}

// named is a backend that answers each byte with its name.
func named(t *testing.T, name byte) string {
	return backend(t, func(conn *net.TCPConn) {
		for _, err := conn.Read([]byte{0}); err == nil; _, err = conn.Read([]byte{0}) {
			_, _ = conn.Write([]byte{name})
		}
	})
}

func wantName(t *testing.T, conn net.Conn, want byte) {
	t.Helper()
	got := []byte{0}
	must.Get(conn.Write(got))
	if _, err := conn.Read(got); err != nil || got[0] != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestEachListenerHasItsBackend(t *testing.T) {
	p := start(t, roomy, "127.0.0.1:0", "127.0.0.1:0")
	p.Route([]string{named(t, 'a'), named(t, 'b')})
	wantName(t, p.client(0), 'a')
	wantName(t, p.client(1), 'b')
}

func TestHalfClosesPassInBothDirections(t *testing.T) {
	data := make([]byte, 4<<20)
	must.Get(rand.Read(data))
	p := start(t, roomy)
	p.Route([]string{backend(t, func(conn *net.TCPConn) {
		all, _ := io.ReadAll(conn)
		_, _ = conn.Write(all)
	})})
	conn := p.client(0)
	must.Get(conn.Write(data))
	must.OK(t, conn.CloseWrite())
	if got, err := io.ReadAll(conn); err != nil || !bytes.Equal(got, data) {
		t.Errorf("after the client's half-close: %d bytes, %v", len(got), err)
	}

	received := make(chan []byte)
	p.Route([]string{backend(t, func(conn *net.TCPConn) {
		_ = conn.CloseWrite()
		all, _ := io.ReadAll(conn)
		received <- all
	})})
	conn = p.client(0)
	must.Get(io.ReadAll(conn))
	must.Get(conn.Write(data))
	must.OK(t, conn.Close())
	if got := <-received; !bytes.Equal(got, data) {
		t.Errorf("after the server's half-close: %d bytes", len(got))
	}
	p.awaitConnections(0)
}

func TestResetIsNotTurnedIntoARegularEnd(t *testing.T) {
	p := start(t, roomy)
	p.Route([]string{backend(t, func(conn *net.TCPConn) {
		_, _ = conn.Read([]byte{0})
		reset(conn)
	})})
	conn := p.client(0)
	must.Get(conn.Write([]byte{0}))
	if _, err := io.ReadAll(conn); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
	p.awaitConnections(0)
}

func TestTLSPassesThrough(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	p := start(t, roomy)
	p.Route([]string{server.Listener.Addr().String()})
	res := must.Get(server.Client().Get("https://" + p.address(0)))
	defer res.Body.Close()
	if res.StatusCode != http.StatusNotFound || !res.TLS.PeerCertificates[0].Equal(server.Certificate()) {
		t.Errorf("got %s, or another certificate than the server's", res.Status)
	}
}

func TestNewConnectionsWaitForTheNextBackend(t *testing.T) {
	p := start(t, roomy)
	p.linger = time.Millisecond
	p.Route([]string{named(t, 'a')})
	established := p.client(0)
	wantName(t, established, 'a')

	p.Route(nil)
	waiting := p.client(0)
	p.awaitConnections(2)
	wantName(t, established, 'a')

	p.Route([]string{named(t, 'b')})
	wantName(t, waiting, 'b')
	if _, err := io.ReadAll(established); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection to the replaced backend stays open")
	}
}

func TestLimitsAreEnforced(t *testing.T) {
	p := start(t, Limits{Connections: 2, Wait: time.Minute})
	first, second := p.client(0), p.client(0)
	p.awaitConnections(2)
	p.wantReset()
	p.wantLog("limit of 2")
	p.Route([]string{named(t, 'a')})
	wantName(t, second, 'a')
	must.OK(t, first.Close())
	p.awaitConnections(1)
	wantName(t, p.client(0), 'a')

	p = start(t, Limits{Connections: 2, Wait: 20 * time.Millisecond})
	p.wantReset()
	p.wantLog("waited for --hold-timeout")
	p.awaitConnections(0)
}

func TestProxyDoesNotDialItself(t *testing.T) {
	p := start(t, Limits{Connections: 100, Wait: time.Second})
	p.Route([]string{p.address(0)})
	p.wantReset()
	p.wantLog("own address")
}

func TestCloseEndsConnectionsAndFreesTheAddresses(t *testing.T) {
	p := start(t, roomy)
	p.Route([]string{named(t, 'a')})
	established := p.client(0)
	wantName(t, established, 'a')
	p.Route(nil)
	waiting := p.client(0)
	p.awaitConnections(2)
	if _, err := Listen([]string{"127.0.0.1:0", p.address(0)}, roomy, t.Logf); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("a second proxy on the address: %v", err)
	}
	p.Close()
	for _, conn := range []net.Conn{established, waiting} {
		if _, err := io.ReadAll(conn); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("got %v, want a reset", err)
		}
	}
}

func TestClientsAreCountedAndBounded(t *testing.T) {
	var c Clients
	address := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}) }
	c.connected(address(0))()
	c.connected(address(0))
	for i := range maxClients + 10 {
		c.connected(address(i + 1))()
	}
	if list := c.List(); len(list) != maxClients || list[0].Open != 1 || list[0].Total != 2 || list[1].Open != 0 {
		t.Errorf("%d clients, beginning with %+v", len(list), list[:2])
	}
}

func TestOnlyAllowedAndOwnClientsAreAdmitted(t *testing.T) {
	limits := roomy
	limits.Allow = []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}
	p := start(t, limits)
	p.own.list, p.own.readAt = []netip.Prefix{netip.MustParsePrefix("203.0.113.1/24")}, time.Now().Add(time.Hour)
	for from, want := range map[string]bool{
		"198.51.100.9": true, "127.0.0.2": true, "::1": true, "192.0.2.1": true, "203.0.113.1": true,
		"192.0.2.2": false, "203.0.113.2": false, "2001:db8::1": false,
	} {
		if got := p.admits(netip.MustParseAddr(from), netip.MustParseAddr("192.0.2.1")); got != want {
			t.Errorf("%s: got %t", from, got)
		}
	}
}

func TestDeadPeerIsToldFromOneThatDoesNotRead(t *testing.T) {
	const long = 2 * deadAfter
	for name, c := range map[string]struct {
		peerState
		want bool
	}{
		"idle and dead":              {peerState{silence: long, probes: 5, windowOpen: true}, true},
		"dead with data in flight":   {peerState{silence: long, unacknowledged: true, windowOpen: true}, true},
		"dead behind a full window":  {peerState{silence: long, probes: 3}, true},
		"briefly unreachable":        {peerState{silence: deadAfter / 2, probes: 2, unacknowledged: true}, false},
		"between rare window probes": {peerState{silence: long}, false},
		"one of those probes lost":   {peerState{silence: long, probes: 1}, false},
		"has shrunk its window":      {peerState{silence: long, sinceSent: long, unacknowledged: true}, false},
	} {
		if got := c.dead(); got != c.want {
			t.Errorf("%s: dead is %t", name, got)
		}
	}
}

func TestDeadPeerOnEitherSideEndsTheConnection(t *testing.T) {
	for _, clientDies := range []bool{true, false} {
		p := start(t, roomy)
		p.Route([]string{named(t, 'a')})
		conn := p.client(0)
		wantName(t, conn, 'a')
		p.checkPeers(peerStateOf)
		p.checkPeers(peerStateOf)
		wantName(t, conn, 'a')
		eventually.Holds(t, "the connection ends", func() bool {
			p.checkPeers(func(side *net.TCPConn) peerState {
				if (side.LocalAddr().String() == p.address(0)) == clientDies {
					return peerState{silence: deadAfter, probes: 2}
				}
				return peerState{}
			})
			return len(p.slots) == 0
		})
		if _, err := io.ReadAll(conn); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("got %v, want a reset", err)
		}
	}
}

func TestFullProxyAndUnreachableBackendAreProblems(t *testing.T) {
	p := start(t, Limits{Connections: 1, Wait: time.Minute})
	p.Route([]string{p.address(0)})
	conn := p.client(0)
	eventually.Holds(t, "both problems", func() bool {
		text := fmt.Sprint(p.Problem())
		return strings.Contains(text, "is full") && strings.Contains(text, "cannot reach "+p.address(0))
	})
	p.Route([]string{named(t, 'a')})
	wantName(t, conn, 'a')
	must.OK(t, conn.Close())
	p.awaitConnections(0)
	must.OK(t, p.Problem())
}
