package daemon

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/fsm"
)

// narrowListener accepts connections that lose large writes, like a link with a wrong MTU.
type narrowListener struct{ net.Listener }

type narrowConn struct{ net.Conn }

func (l narrowListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return narrowConn{conn}, err
}

func (c narrowConn) Write(p []byte) (int, error) {
	if len(p) > 1400 {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (c narrowConn) Close() error {
	_, _ = io.Copy(io.Discard, c.Conn) // the end of the stream cannot overtake the lost data
	return c.Conn.Close()
}

func TestDialFailsOnALinkThatDropsLargePackets(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	mountHealth(mux, "n1", func() []string { return nil })
	server := httptest.NewUnstartedServer(withPadding(mux))
	server.Listener = narrowListener{server.Listener}
	server.Start()
	defer server.Close()
	probe := dialer(nil, func() string { return "" }, func(controller.Daemon) []string { return nil })
	var err error
	// On a busy host, a short deadline can pass before the connection is open.
	for timeout := 100 * time.Millisecond; timeout < time.Minute && !errors.Is(err, errNoAnswer); timeout *= 4 {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		_, err = probe(ctx, controller.Daemon{Node: "n1", Address: server.Listener.Addr().String()})
		cancel()
	}
	if !errors.Is(err, errNoAnswer) {
		t.Errorf("got %v, want %v", err, errNoAnswer)
	}
}

func TestControllerDialsOnlyMembers(t *testing.T) {
	machine, err := fsm.Open(t.TempDir(), fsm.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer machine.Close()
	handler := (&controllerNode{machine: machine}).withDials(nil, nil)
	for _, body := range []string{``, `[]`, `{"targets":[{}]}`, `{"targets":[{"node":"n9"},{"controller":"c9"}]}`} {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequest(http.MethodPost, dialsPath, strings.NewReader(body)))
		if w.Code != http.StatusBadRequest {
			t.Errorf("%s: status %d", body, w.Code)
		}
	}
}
