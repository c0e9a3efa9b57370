package frames

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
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
