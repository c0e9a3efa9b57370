package checksum

import (
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/internal/rpc/relay"
)

// socket is the end of a checked stream for a relay. Reads return frames with the bytes of the connection, and writes
// take frames. It allows one reader and one writer at a time.
type socket struct {
	net.Conn
	encoder encoder
	decoder decoder
	// input is the buffer for reads from the connection. ended means that the last frame has been returned.
	input []byte
	ended bool
	// rejected means that damaged data has arrived.
	rejected atomic.Bool
	writeErr error
}

// Socket wraps the connection to a program, for a relay to a peer that expects frames. Damage closes the connection,
// and the peer is told.
//
// report receives the reason when the incoming direction ends: io.EOF, io.ErrUnexpectedEOF after a truncation, or
// ErrDamaged, which may also concern the outgoing direction.
func Socket(conn net.Conn, report func(error)) net.Conn {
	return &socket{Conn: conn, decoder: decoder{report: report}}
}

func (s *socket) Read(p []byte) (int, error) {
	// Leave space in p for the header of each data frame, and for that of the frame that ends the stream.
	size := len(p) - (len(p)/maxPayload+2)*headerSize
	switch {
	case s.ended:
		return 0, io.EOF
	case size <= 0:
		return 0, io.ErrShortBuffer
	case size > len(s.input):
		s.input = make([]byte, size)
	}
	n, err := s.Conn.Read(s.input[:size])
	frames := s.encoder.appendData(p[:0], s.input[:n])
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		return len(frames), err
	}
	// A reset ends the stream too: a database exits without reading the last acknowledgements.
	last := kindEnd
	if s.rejected.Load() {
		last = kindRejected
	}
	s.ended = true
	return len(s.encoder.appendHeader(frames, last, 0)), nil
}

func (s *socket) Write(p []byte) (int, error) {
	if s.writeErr != nil {
		return 0, s.writeErr
	}
	s.decoder.feed(p)
	if errors.Is(s.decoder.err, ErrDamaged) {
		s.writeErr = s.decoder.err
		s.rejected.Store(true)
		_ = s.Conn.Close() // it ends the read, which then tells the peer
	} else if ready := s.decoder.ready(); len(ready) > 0 {
		_, s.writeErr = s.Conn.Write(ready)
		s.decoder.discard(len(ready))
	}
	if s.writeErr != nil {
		return 0, s.writeErr
	}
	return len(p), nil
}

// CloseWrite passes on the end of the incoming direction.
func (s *socket) CloseWrite() error {
	if s.writeErr == nil {
		s.decoder.endOfFrames()
	}
	return relay.CloseWrite(s.Conn)
}
