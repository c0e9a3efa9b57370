package network

import (
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestKernelReportsAndLimitsASocket(t *testing.T) {
	listener := must.Get(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	defer listener.Close()
	peer := must.Get(net.Dial("tcp", listener.Addr().String()))
	defer peer.Close()
	c := must.Get(listener.AcceptTCP())
	if WithConn(t.Context(), c).Value(connKey{}) != nil {
		t.Error("a loopback connection can be paced")
	}
	s := tcpSocket{must.Get(c.SyscallConn())}

	// The peer's reply acknowledges the data.
	data := make([]byte, 1000)
	must.Get(c.Write(data))
	must.Get(io.ReadFull(peer, data))
	must.Get(peer.Write(data))
	must.Get(io.ReadFull(c, data))
	if stats, ok := s.stats(); !ok || stats.delivered != 1000 || stats.inFlight+stats.unsent != 0 {
		t.Errorf("the statistics are %+v, %t", stats, ok)
	}

	kernelLimit := func() (limit uint64) {
		must.Do(s.raw.Control(func(fd uintptr) {
			limit = must.Get(unix.GetsockoptUint64(int(fd), unix.SOL_SOCKET, unix.SO_MAX_PACING_RATE))
		}))
		return limit
	}
	initial := kernelLimit()
	s.setLimit(1e6)
	limited := kernelLimit()
	s.setLimit(unlimited)
	if lifted := kernelLimit(); limited != 1e6 || lifted != initial {
		t.Errorf("the kernel's limit went from %d to %d and then to %d", initial, limited, lifted)
	}

	must.Do(c.Close())
	if _, ok := s.stats(); ok {
		t.Error("a closed socket has statistics")
	}
}
