package frames

import (
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestUnusedConnectionsCloseWithoutAnotherCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var transport Transport
		lifetimes := make(chan time.Duration, 3)
		// The second connection overlaps the first, and the third follows an empty pool.
		for _, pause := range []time.Duration{unusedFor / 2, 2 * unusedFor, 0} {
			client, server := net.Pipe()
			transport.give(&conn{ReadWriteCloser: client, socket: client})
			go func() {
				began := time.Now()
				_, _ = io.Copy(io.Discard, server)
				lifetimes <- time.Since(began)
			}()
			<-time.After(pause)
		}
		for range cap(lifetimes) {
			if got := <-lifetimes; got != unusedFor {
				t.Errorf("a connection closed after %s, want %s", got, unusedFor)
			}
		}
	})
}

// A connection to a host that has left must not stay in CLOSE-WAIT until it expires.
func TestReaperClosesWhatTheServerHasClosed(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	must.OK(t, err)
	defer client.Close()
	server, err := listener.Accept()
	must.OK(t, err)

	var transport Transport
	must.OK(t, client.SetDeadline(time.Now())) // that of the last call
	transport.give(&conn{ReadWriteCloser: client, socket: client})
	transport.closeUnused()
	must.OK(t, server.Close())
	if _, err := client.Read(make([]byte, 1)); err != io.EOF {
		t.Fatalf("the reaper did not keep a healthy connection: %v", err)
	}
	transport.closeUnused()
	if _, err := client.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the connection is still open: %v", err)
	}
}
