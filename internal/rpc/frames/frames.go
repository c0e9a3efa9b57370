// Package frames carries unary calls as length-prefixed frames on dedicated connections. For a small call, HTTP costs
// more CPU than the call itself; test/bench/README.md has the measurement.
//
// A connection starts as an HTTP/1.1 upgrade, so it shares the port and credentials of the HTTP API. Clients fall back
// to HTTP if the upgrade is refused. A connection carries one call at a time, and cancelling the call closes it.
// Streaming procedures are not supported.
package frames

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"
)

const (
	// Path is the endpoint of the upgrade request.
	Path = "/frames/v1"
	// protocol is the value of the Upgrade header.
	protocol = "naradnode-frames"
)

// A frame consists of a 4-byte length, a 1-byte head length, the head and a message. A request's head is the procedure
// name. A response's head indicates whether the message is the result or a google.rpc.Status.
const (
	lengthBytes = 4
	maxHead     = 255
	answered    = "ok"
	refused     = "error"
)

const (
	// firstBytes is the initial buffer size for a frame. The buffer grows only as data arrives, so that a false length
	// cannot force a large allocation.
	firstBytes = 64 << 10
	// maxPooled keeps a rare large frame from pinning its memory.
	maxPooled = 1 << 20
)

var buffers = sync.Pool{New: func() any { return new([]byte) }}

func release(b *[]byte) {
	if cap(*b) <= maxPooled {
		buffers.Put(b)
	}
}

// write sends a frame.
func write(w io.Writer, head string, m proto.Message) error {
	buf := buffers.Get().(*[]byte)
	defer release(buf)
	b := append((*buf)[:0], 0, 0, 0, 0, byte(len(head)))
	b, err := proto.MarshalOptions{}.MarshalAppend(append(b, head...), m)
	if err != nil {
		return connect.NewError(connect.CodeInternal, "cannot encode the message").WithCause(err)
	}
	*buf = b
	binary.BigEndian.PutUint32(b, uint32(len(b)-lengthBytes))
	_, err = w.Write(b)
	return err
}

// errTooLarge means that an oversized frame was skipped.
var errTooLarge = errors.New("the message exceeds the size limit")

// read waits for a frame with a message of up to limit bytes and gives it to use, which must not keep the message.
func read(r *bufio.Reader, limit int, use func(head string, message []byte) error) error {
	return readCharged(r, limit, func(int) error { return nil }, use)
}

// readCharged is read, with a call to charge before each part of the frame. It skips a frame whose charge fails.
func readCharged(r *bufio.Reader, limit int, charge func(int) error, use func(string, []byte) error) error {
	start, err := r.Peek(lengthBytes)
	if err != nil {
		return err
	}
	size := int(binary.BigEndian.Uint32(start))
	if _, err := r.Discard(lengthBytes); err != nil {
		return err
	}
	if size > 1+maxHead+limit {
		if _, err := r.Discard(size); err != nil {
			return err
		}
		return errTooLarge
	}
	buf := buffers.Get().(*[]byte)
	defer release(buf)
	b := (*buf)[:0]
	for len(b) < size {
		n := len(b)
		more := min(size, max(cap(b), firstBytes, 2*n))
		if charge(more-n) != nil {
			if _, err := r.Discard(size - n); err != nil {
				return err
			}
			return errTooLarge
		}
		if more > cap(b) {
			b = append(make([]byte, 0, more), b...)
		}
		b = b[:min(size, cap(b))]
		*buf = b
		if _, err := io.ReadFull(r, b[n:]); err != nil {
			return err
		}
	}
	if size == 0 || 1+int(b[0]) > size {
		return fmt.Errorf("a frame of %d bytes has no valid header", size)
	}
	at := 1 + int(b[0])
	if size-at > limit {
		return errTooLarge
	}
	return use(string(b[1:at]), b[at:])
}

// statusOf encodes an error for a response frame.
func statusOf(err error) *spb.Status {
	st := &spb.Status{Code: int32(connect.CodeOf(err))}
	if ce := (*connect.Error)(nil); errors.As(err, &ce) && !ce.IsRemote() {
		st.Message = ce.Message()
		for _, d := range ce.Details() {
			st.Details = append(st.Details, connectproto.ErrorDetailToAny(d))
		}
	}
	return st
}

// errorOf decodes the error in a response frame.
func errorOf(message []byte) error {
	var st spb.Status
	if err := proto.Unmarshal(message, &st); err != nil {
		return connect.NewError(connect.CodeInternal, "cannot decode the error response").WithCause(err)
	}
	e := connect.NewError(connect.Code(st.GetCode()), st.GetMessage()).WithRemote()
	for _, d := range st.GetDetails() {
		e = e.WithDetail(&connect.ErrorDetail{Type: string(d.MessageName()), Value: d.GetValue()})
	}
	return e
}
