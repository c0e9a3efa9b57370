package rest

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
)

// timeoutHeader bounds a call, in seconds. Without it, connectTimeoutHeader does, in milliseconds.
const (
	timeoutHeader        = "X-Server-Timeout"
	connectTimeoutHeader = "Connect-Timeout-Ms"
)

// call is one REST request. To the RPC's handler it is a connect.ServerStream.
type call struct {
	*router
	*route
	w        http.ResponseWriter
	r        *http.Request
	segments []string // of the path, unescaped

	received  bool
	oversized bool
	response  []byte
	// streaming is set once the first line of a stream has been written.
	streaming bool
}

func (c *call) serve() {
	c.w.Header().Set("Accept-Encoding", "gzip")
	if e := checkFormat(c.r.Header); e != nil {
		writeRefusal(c.w, http.StatusUnsupportedMediaType, e)
		return
	}
	ctx := c.r.Context()
	switch timeout, given, err := timeoutOf(c.r.Header); {
	case err != nil:
		WriteError(c.w, c.r, err)
		return
	case given:
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	info := &connect.CallInfo{PeerAddr: c.r.RemoteAddr, Protocol: wire.ProtocolREST, Codec: "json"}
	for name, values := range c.r.Header {
		info.RequestHeader().SetValues(name, values)
	}
	switch err := c.server.Call(ctx, c.procedure, info, c); {
	case c.streaming:
		c.endStream(err)
	case c.oversized:
		writeRefusal(c.w, http.StatusRequestEntityTooLarge, tooLarge(c.maxBytes))
	case err != nil:
		WriteError(c.w, c.r, err)
	default:
		c.respond()
	}
}

// timeoutOf returns the timeout that a request asks for, if any.
func timeoutOf(h http.Header) (timeout time.Duration, given bool, _ error) {
	name, unit, units := timeoutHeader, time.Second, "seconds"
	if h.Get(name) == "" {
		name, unit, units = connectTimeoutHeader, time.Millisecond, "milliseconds"
	}
	text := headerValue(h, name)
	if text == "" {
		return 0, false, nil
	}
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(n) || n < 0 {
		return 0, false, cluster.Invalid("request", "%s must be 0 or more %s, is %q", name, units, text)
	}
	return time.Duration(min(n, math.MaxInt32) * float64(unit)), true, nil
}

// headerValue returns the value of a single-valued header. Conflicting values are joined, to make the caller's parsing
// fail.
func headerValue(h http.Header, name string) string {
	return strings.Join(slices.Compact(slices.Clone(h.Values(name))), ", ")
}

// checkFormat refuses a content type other than JSON, and a compression other than gzip.
func checkFormat(h http.Header) *cluster.Error {
	kind := strings.Join(h.Values("Content-Type"), ", ")
	switch strings.ToLower(strings.ReplaceAll(kind, " ", "")) {
	case "", "application/json", "application/json;charset=utf-8":
	default:
		return cluster.Invalid("Content-Type", "must be application/json, is %q", kind)
	}
	switch encoding := headerValue(h, "Content-Encoding"); encoding {
	case "", "identity", "gzip":
		return nil
	default:
		return cluster.Invalid("Content-Encoding", "must be gzip or absent, is %q", encoding)
	}
}

// Receive implements connect.ServerStream. It returns the request once, then io.EOF.
func (c *call) Receive(msg any) error {
	if c.received {
		return io.EOF
	}
	c.received = true
	req, ok := msg.(proto.Message)
	if !ok {
		return fmt.Errorf("%T is not a protobuf message", msg)
	}
	return wire.ErrorToConnect(c.decode(req))
}

func (c *call) decode(req proto.Message) error {
	body, err := c.readBody()
	if _, c.oversized = errors.AsType[*http.MaxBytesError](err); c.oversized || isTooLarge(err) {
		c.oversized = true
		return tooLarge(c.maxBytes)
	}
	if connect.CodeOf(wire.ErrorToConnect(err)) == connect.CodeResourceExhausted {
		return err
	}
	if err != nil {
		return cluster.Invalid("request", "cannot read the body: %v", err)
	}
	msg, into := req.ProtoReflect(), req
	if c.bodyField != nil {
		into = msg.Mutable(c.bodyField).Message().Interface()
	}
	if len(body) > 0 {
		if !c.hasBody {
			return cluster.Invalid("request", "this route takes no body: give the parameters in the query")
		}
		if err := chargeJSON(c.r.Context(), body); err != nil {
			return err
		}
		if err := decodeJSON(body, into); err != nil {
			return err
		}
	}
	params := parameters{request: msg}
	for i, field := range c.variables {
		if field == nil {
			continue
		}
		if err := params.set(string(field.Name()), c.segments[i]); err != nil {
			return err
		}
	}
	query, err := url.ParseQuery(c.r.URL.RawQuery)
	if err != nil {
		return cluster.Invalid("request", "cannot read the query: %v", err)
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if err := params.set(name, query[name]...); err != nil {
			return err
		}
	}
	if c.switchField != nil {
		return params.requireSwitch(c.switchField, body)
	}
	return nil
}

// readBody returns the decompressed body.
func (c *call) readBody() ([]byte, error) {
	body, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, c.maxBytes))
	if err != nil || len(body) == 0 || c.r.Header.Get("Content-Encoding") != "gzip" {
		return body, err
	}
	return inflate(c.r.Context(), body, c.maxBytes)
}

// SendHeaders implements connect.ServerStream.
func (*call) SendHeaders() error { return nil }

// Send implements connect.ServerStream. It holds a unary response back, because an interceptor may still fail the call.
func (c *call) Send(msg any) (err error) {
	res, ok := msg.(proto.Message)
	if !ok {
		return fmt.Errorf("%T is not a protobuf message", msg)
	}
	if c.isStream {
		return c.sendLine(res)
	}
	c.response, err = protojson.Marshal(res)
	return err
}

func (c *call) respond() {
	h, body := c.w.Header(), c.response
	if len(body) >= c.compressFrom && acceptsGzip(c.r.Header) {
		h.Set("Content-Encoding", "gzip")
		body = compress(body)
	}
	h.Set("Content-Type", "application/json")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	_, _ = c.w.Write(body) // the client has gone when this fails
}

// acceptsGzip reports whether Accept-Encoding lists gzip. An entry with a weight, such as "gzip;q=0.5", does not count.
func acceptsGzip(h http.Header) bool {
	for name := range strings.SplitSeq(strings.Join(h.Values("Accept-Encoding"), ","), ",") {
		if strings.TrimSpace(name) == "gzip" {
			return true
		}
	}
	return false
}

var compressors = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

func compress(b []byte) []byte {
	var out bytes.Buffer
	z := compressors.Get().(*gzip.Writer)
	defer compressors.Put(z)
	z.Reset(&out)
	_, _ = z.Write(b) // a bytes.Buffer never fails
	_ = z.Close()
	return out.Bytes()
}
