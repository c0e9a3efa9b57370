package tunnel

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
)

// The protocol: the relay prints greeting, and then serves HTTP/2. Each request names an address in addressHeader. If
// the status is 200, the two bodies are the connection's bytes. Otherwise the response is the dial's error.
const (
	greeting      = "\n--naradctl-plane relay 1--\n"
	addressHeader = "Naradplane-Address"
)

const (
	dialTimeout = 2 * time.Second
	// The client detects a lost gateway within two periods. The relay is more patient, because it only cleans up.
	clientPingPeriod = 4 * time.Second
	relayPingPeriod  = time.Minute
)

func protocol(ping time.Duration) (*http.Protocols, *http.HTTP2Config) {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	return p, &http.HTTP2Config{
		SendPingTimeout: ping, PingTimeout: ping, MaxConcurrentStreams: 4096,
		// The streams to a hung daemon must not use up the window that all streams share.
		MaxReceiveBufferPerStream: 512 << 10, MaxReceiveBufferPerConnection: 1 << 30,
	}
}

// Relay serves a tunnel on a gateway's standard streams, until the input ends.
func Relay(in io.Reader, out io.Writer) error {
	if _, err := io.WriteString(out, greeting); err != nil {
		return err
	}
	server := &http.Server{Handler: http.HandlerFunc(forward)}
	server.Protocols, server.HTTP2 = protocol(relayPingPeriod)
	err := server.Serve(&soleListener{pipeConn: newPipeConn(in, out, io.NopCloser(in))})
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// forward serves one connection. It ends both directions when either ends.
func forward(w http.ResponseWriter, r *http.Request) {
	conn, err := dial.TCP(dialTimeout)(r.Context(), "tcp", r.Header.Get(addressHeader))
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer context.AfterFunc(r.Context(), func() { _ = conn.Close() })()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		_, _ = io.Copy(conn, r.Body) // the client sees any failure as the end of the connection
	}()
	buffer, response := make([]byte, 32<<10), http.NewResponseController(w)
	for err == nil && response.Flush() == nil {
		var n int
		n, err = conn.Read(buffer)
		_, _ = w.Write(buffer[:n]) // Flush fails too
	}
	_, _ = conn.Close(), r.Body.Close()
	<-sent
}

func newClient(ctx context.Context, conn net.Conn) (*http.ClientConn, error) {
	t := &http.Transport{
		DialContext:        func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		DisableCompression: true,
	}
	t.Protocols, t.HTTP2 = protocol(clientPingPeriod)
	return t.NewClientConn(ctx, "http", "relay:80")
}

// dial opens a stream, and copies between it and the returned connection until either ends.
func (s *session) dial(ctx context.Context, address string) (net.Conn, error) {
	outer, file, err := socketPair()
	if err != nil {
		return nil, err
	}
	inner, err := unixConn(file)
	if err != nil {
		return nil, errors.Join(err, outer.Close())
	}
	stream, abort := context.WithCancel(context.Background())
	conn := streamConn{outer, abort}
	defer context.AfterFunc(ctx, abort)()
	body, err := s.request(stream, address, inner)
	if err != nil {
		_, _ = inner.Close(), conn.Close()
		return nil, fmt.Errorf("through %s: %w", s.gateway, err)
	}
	go func() {
		_, _ = io.Copy(inner, body) // the caller sees any failure as the end of the connection
		_, _ = inner.Close(), body.Close()
	}()
	return conn, nil
}

// request has the relay connect to address. Bytes read from conn go to that peer, and the result yields the peer's
// bytes.
func (s *session) request(ctx context.Context, address string, conn *net.UnixConn) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://relay:80/", requestBody{conn})
	if err != nil {
		return nil, err
	}
	req.Header.Set(addressHeader, address)
	res, err := s.client.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if res.StatusCode == http.StatusOK {
		return res.Body, nil
	}
	defer res.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(res.Body, 1024)) // a part of the cause is better than none
	return nil, errors.New(strings.TrimSpace(string(text)))
}

// requestBody closes only the reading side of a socket, so that the peer's last bytes can still be written to it.
type requestBody struct{ conn *net.UnixConn }

func (b requestBody) Read(p []byte) (int, error) { return b.conn.Read(p) }
func (b requestBody) Close() error               { return b.conn.SetReadDeadline(time.Now()) }
