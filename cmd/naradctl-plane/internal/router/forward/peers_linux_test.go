package forward

import (
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestFinishedConnectionStaysOpenForASlowReader(t *testing.T) {
	const size = 256 << 10 // more than the client's buffer, and less than the proxy's
	for name, end := range map[string]func(*testProxy, *net.TCPConn){
		"the client reads": func(p *testProxy, conn *net.TCPConn) {
			if n, err := io.Copy(io.Discard, conn); n != size || err != nil {
				p.t.Errorf("got %d bytes, %v", n, err)
			}
		},
		"the client resets": func(_ *testProxy, conn *net.TCPConn) { reset(conn) },
		"the service moves": func(p *testProxy, _ *net.TCPConn) { p.Route([]string{named(p.t, 'b')}) },
		"the proxy stops":   func(p *testProxy, _ *net.TCPConn) { p.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			p := start(t, roomy)
			p.Route([]string{backend(t, func(conn *net.TCPConn) {
				_, _ = io.ReadAll(conn)
				_, _ = conn.Write(make([]byte, size))
			})})
			conn := p.client(0)
			must.OK(t, conn.SetReadBuffer(64<<10))
			must.OK(t, conn.CloseWrite())
			eventually.Holds(t, "the proxy holds a socket whose directions have both ended", func() (held bool) {
				p.mu.Lock()
				defer p.mu.Unlock()
				for client := range p.connected {
					control(client, func(fd int) {
						info := must.Get(unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO))
						held = info.State == unix.BPF_TCP_LAST_ACK
					})
				}
				return held
			})
			end(p, conn)
			p.awaitConnections(0)
		})
	}
}
