package forward

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// connectedPair returns both ends of a connection.
func connectedPair(t *testing.T) (near, far *net.TCPConn) {
	ln := must.Get(net.Listen("tcp", "127.0.0.1:0"))
	defer ln.Close()
	far = must.Get(net.Dial("tcp", ln.Addr().String())).(*net.TCPConn)
	near = must.Get(ln.Accept()).(*net.TCPConn)
	must.OK(t, far.SetDeadline(time.Now().Add(time.Minute)))
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	return near, far
}

// The netpoller reports the data and the end as one event, so a relay that waited after a short read would hang.
func TestEndThatArrivesWithDataIsRelayed(t *testing.T) {
	for _, want := range []error{nil, syscall.ECONNRESET} {
		from, sender := connectedPair(t)
		to, receiver := connectedPair(t)
		must.Get(sender.Write([]byte("last words")))
		if want != nil {
			must.OK(t, sender.SetLinger(0))
		}
		must.OK(t, sender.Close())
		go relay(to, from)
		if got, err := io.ReadAll(receiver); !errors.Is(err, want) || err == nil && string(got) != "last words" {
			t.Errorf("got %q, %v; want the error %v", got, err, want)
		}
	}
}

func TestSocketCompletesShortWrites(t *testing.T) {
	near, far := connectedPair(t)
	must.OK(t, near.SetWriteBuffer(128<<10))
	data := make([]byte, 4<<20)
	must.Get(rand.Read(data))
	go func() {
		_, _ = socketOf(near).Write(data)
		_ = near.CloseWrite()
	}()
	if got, err := io.ReadAll(socketOf(far)); err != nil || !bytes.Equal(got, data) {
		t.Errorf("got %d bytes, %v", len(got), err)
	}
}

func TestDeadlineAndCloseInterruptASocket(t *testing.T) {
	for want, interrupt := range map[error]func(*net.TCPConn) error{
		os.ErrDeadlineExceeded: func(conn *net.TCPConn) error { return conn.SetDeadline(time.Now()) },
		net.ErrClosed:          (*net.TCPConn).Close,
	} {
		near, far := connectedPair(t)
		ended := make(chan error)
		go func() {
			_, err := socketOf(near).Read([]byte{0})
			ended <- err
		}()
		go func() {
			_, err := socketOf(near).Write(make([]byte, 64<<20)) // more than the kernel buffers
			ended <- err
		}()
		must.Get(far.Read([]byte{0}))
		must.OK(t, interrupt(near))
		for range 2 {
			if err := <-ended; !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	}
}
