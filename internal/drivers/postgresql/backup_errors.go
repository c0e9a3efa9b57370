package postgresql

import (
	"encoding/binary"
	"io"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// codeIOError is the SQLSTATE of a file access that has failed with EIO.
const codeIOError = "58030"

// readErrors watches the connections of a base backup for a file that the source's server cannot read. pg_basebackup
// drops an error that arrives in the middle of a file, and reports only that the stream has ended.
type readErrors struct{ latest atomic.Pointer[string] }

// observe returns the writer for the server's side of one connection.
func (r *readErrors) observe() io.Writer { return &errorScanner{found: r} }

// explain returns the server's read error in place of the error of a failed backup, if the server has sent one.
func (r *readErrors) explain(err error) error {
	message := r.latest.Load()
	if err == nil || message == nil {
		return err
	}
	return cluster.Blocked("", "the source's server reports: %s", strings.ToValidUTF8(*message, "?")).
		WithRemedy(cluster.CheckSourceDisk)
}

const (
	// messageHeader is the length of a message's type and size.
	messageHeader = 5
	// maxErrorResponse bounds the memory for one error. A longer one is ignored.
	maxErrorResponse = 16 << 10
)

// errorScanner follows the message boundaries of a server's stream, and decodes only errors. The stream is never
// encrypted, because clients reach the relay through a Unix socket.
type errorScanner struct {
	found *readErrors
	// message is the current message's header, followed by the body if it is an error.
	message []byte
	left    int // bytes of the current message's body
}

func (s *errorScanner) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		if missing := messageHeader - len(s.message); missing > 0 {
			n := min(missing, len(rest))
			if s.message, rest = append(s.message, rest[:n]...), rest[n:]; n < missing {
				break
			}
			s.left = max(0, int(binary.BigEndian.Uint32(s.message[1:]))-4) // the size includes itself
		}
		n := min(s.left, len(rest))
		if s.message[0] == 'E' && len(s.message)+s.left <= maxErrorResponse {
			s.message = append(s.message, rest[:n]...)
		}
		if s.left, rest = s.left-n, rest[n:]; s.left == 0 {
			s.finishMessage()
		}
	}
	return len(p), nil
}

func (s *errorScanner) finishMessage() {
	var response pgproto3.ErrorResponse
	body := s.message[messageHeader:]
	if len(body) > 0 && response.Decode(body) == nil && response.Code == codeIOError {
		s.found.latest.Store(new(response.Message))
	}
	s.message = s.message[:0]
}
