package relay

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
)

// TestListener also covers Join: the backend sends its data and exits while the client is still writing.
func TestListener(t *testing.T) {
	const size = 8 << 20
	l, err := Listen(func(context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			_, _ = far.Write(make([]byte, size))
		}()
		return near, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for token, want := range map[string]int64{l.Token: size, strings.Repeat("x", len(l.Token)): 0} {
		conn, err := net.Dial("tcp", l.Address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		go func() {
			for _, err := io.WriteString(conn, token); err == nil; {
				_, err = conn.Write(make([]byte, 4096))
			}
		}()
		if n, err := io.Copy(io.Discard, conn); n != want {
			t.Errorf("received %d bytes, want %d: %v", n, want, err)
		}
	}
}
