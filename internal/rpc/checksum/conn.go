package checksum

import (
	"errors"
	"io"
	"net"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/rpc/relay"
)

// conn is the end of a checked stream for a client in this process. Reads and writes are in the original bytes.
type conn struct {
	net.Conn // carries the frames

	reading sync.Mutex
	decoder decoder
	input   []byte
	// taken counts the decoder's ready bytes that Read has returned.
	taken int

	writing  sync.Mutex
	encoder  encoder
	output   []byte
	writeErr error
}

// Client wraps a connection to a peer that expects frames. report is called as for Socket.
func Client(frames net.Conn, report func(error)) net.Conn {
	return &conn{Conn: frames, decoder: decoder{report: report}}
}

// Extend moves the end of a stream from a Client to the connection of a program, so that the relay between them is
// checked too. It returns the two connections to relay, and remote must not be read or written afterwards. If remote is
// not a Client, they are the arguments.
func Extend(local, remote net.Conn) (net.Conn, net.Conn) {
	c, ok := remote.(*conn)
	if !ok {
		return local, remote
	}
	c.decoder.discard(c.taken)
	s := &socket{Conn: local, encoder: c.encoder, decoder: c.decoder}
	_, _ = s.Write(nil) // delivers what the Client has verified but not returned; the next write repeats an error
	return s, c.Conn
}

// Read keeps an incomplete frame after an error, so it may follow a missed deadline.
func (c *conn) Read(p []byte) (int, error) {
	c.reading.Lock()
	defer c.reading.Unlock()
	if c.input == nil {
		c.input = make([]byte, 4*maxPayload)
	}
	for len(p) > 0 && c.taken == len(c.decoder.ready()) {
		if c.decoder.err != nil {
			return 0, c.decoder.err
		}
		c.decoder.discard(c.taken)
		c.taken = 0
		n, err := c.Conn.Read(c.input)
		c.decoder.feed(c.input[:n])
		if errors.Is(err, io.EOF) {
			c.decoder.endOfFrames()
		} else if err != nil && len(c.decoder.ready()) == 0 {
			return 0, err
		}
	}
	n := copy(p, c.decoder.ready()[c.taken:])
	c.taken += n
	return n, nil
}

// Write fails permanently after an error, because part of a frame may have been sent.
func (c *conn) Write(p []byte) (written int, err error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	for written < len(p) && c.writeErr == nil {
		part := p[written:min(len(p), written+4*maxPayload)]
		c.output = c.encoder.appendData(c.output[:0], part)
		if _, c.writeErr = c.Conn.Write(c.output); c.writeErr == nil {
			written += len(part)
		}
	}
	return written, c.writeErr
}

// CloseWrite half-closes the stream.
func (c *conn) CloseWrite() error {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.writeErr != nil {
		return c.writeErr
	}
	c.writeErr = net.ErrClosed
	_, err := c.Conn.Write(c.encoder.appendHeader(nil, kindEnd, 0))
	return errors.Join(err, relay.CloseWrite(c.Conn))
}
