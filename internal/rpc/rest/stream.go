package rest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
)

// sendLine writes one message of a stream as a line of JSON. The status 200 is sent only with the first message, so
// that a refused watch still gets the HTTP status of its error. The RPC's handler sets the write deadline.
func (c *call) sendLine(msg proto.Message) error {
	line, err := compactJSON(msg)
	if err != nil {
		return err
	}
	if !c.streaming {
		c.streaming = true
		h := c.w.Header()
		h.Set("Content-Type", "application/x-ndjson")
		h.Set("Cache-Control", "no-store")
		h.Set("X-Accel-Buffering", "no") // nginx would otherwise hold the lines back
	}
	if _, err = c.w.Write(append(line, '\n')); err == nil {
		err = http.NewResponseController(c.w).Flush()
	}
	if err != nil {
		// The client has disconnected or stopped reading, which must not count as an internal error.
		return fmt.Errorf("%w: %w", context.Canceled, err)
	}
	return nil
}

// endStream reports a stream's error in a last line, because the HTTP status has already been sent.
func (c *call) endStream(err error) {
	if err == nil {
		return
	}
	if status, err := compactJSON(statusOf(wire.ErrorToConnect(err))); err == nil {
		_, _ = c.w.Write(slices.Concat([]byte(`{"error":`), status, []byte("}\n"))) // fails if the client has gone
	}
}

// requireFraming answers a plain HTTP request for a streaming RPC with advice, and names the RPC's REST route. Connect
// itself would answer with an empty body, or take the beginning of the JSON for a frame's length.
func requireFraming(spec connect.Spec, next http.Handler) http.Handler {
	advice := "use a Connect or gRPC client"
	if m, ok := spec.Schema.(protoreflect.MethodDescriptor); ok && len(Patterns(m)) > 0 {
		advice += ", or " + Patterns(m)[0] + ", which streams one JSON object per line"
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var status int
		switch kind := strings.ToLower(r.Header.Get("Content-Type")); {
		case r.Method != http.MethodPost:
			w.Header().Set("Allow", http.MethodPost)
			status = http.StatusMethodNotAllowed
		case !strings.HasPrefix(kind, "application/connect+") && !strings.HasPrefix(kind, "application/grpc"):
			status = http.StatusUnsupportedMediaType
		case strings.HasPrefix(kind, "application/connect+json") && lacksFrame(r):
			status = http.StatusBadRequest
		default:
			next.ServeHTTP(w, r)
			return
		}
		writeRefusal(w, status, cluster.Errorf(cluster.ReasonInvalid,
			"%s is a stream, and needs a framed request: %s", spec.Procedure, advice))
	})
}

// lacksFrame reports whether a request's body is empty, or does not begin with the flags of a Connect frame. The body
// stays readable.
func lacksFrame(r *http.Request) bool {
	const compressed = 1 // the only flag of a request
	start, body, err := peek(r.Body, 1)
	r.Body = body
	return err == io.EOF || err == nil && start[0]&^compressed != 0
}

// peek returns up to n bytes of body, and a replacement for body that still yields these bytes.
func peek(body io.ReadCloser, n int) ([]byte, io.ReadCloser, error) {
	buffered := bufio.NewReaderSize(body, n)
	start, err := buffered.Peek(n)
	return start, struct {
		io.Reader
		io.Closer
	}{buffered, body}, err
}
