package rest

import (
	"bytes"
	"compress/gzip"
	"context"
	"io"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/budget"
)

// gzipMagic begins a gzip stream. It cannot begin a protobuf or JSON message.
var gzipMagic = []byte{0x1f, 0x8b}

// deferredGzip leaves decompression to the codec, which has the request's context and can charge its budget.
type deferredGzip struct{ connect.Compressor }

// Decompress implements connect.Compressor.
func (deferredGzip) Decompress(src io.Reader) (io.ReadCloser, error) {
	if whole, ok := src.(*bytes.Buffer); ok && !bytes.HasPrefix(whole.Bytes(), gzipMagic) {
		return nil, gzip.ErrHeader
	}
	return io.NopCloser(src), nil
}

// inflating is a codec that decompresses the messages that deferredGzip has left compressed.
type inflating struct {
	connect.Codec
	limit int64
}

// UnmarshalRead implements connect.Codec.
func (c inflating) UnmarshalRead(ctx context.Context, src io.Reader, msg any) error {
	if whole, ok := src.(*bytes.Buffer); ok && bytes.HasPrefix(whole.Bytes(), gzipMagic) {
		plain, err := inflate(ctx, whole.Bytes(), c.limit)
		if err != nil {
			return err
		}
		src = bytes.NewBuffer(plain)
	}
	return c.Codec.UnmarshalRead(ctx, src, msg)
}

// inflate decompresses up to limit bytes, and charges them to the request.
func inflate(ctx context.Context, zipped []byte, limit int64) ([]byte, error) {
	z, err := gzip.NewReader(bytes.NewReader(zipped))
	if err != nil {
		return nil, err
	}
	account := budget.Of(ctx)
	plain, err := io.ReadAll(io.LimitReader(account.Reader(z), limit+1))
	if refusal := account.Charge(0); refusal != nil {
		return nil, refusal
	}
	if int64(len(plain)) > limit {
		return nil, tooLarge(limit)
	}
	return plain, err
}

// isTooLarge reports whether err is from tooLarge.
func isTooLarge(err error) bool {
	e := cluster.AsError(err)
	return e != nil && e.Reason == cluster.ReasonLimit && e.Field == "body"
}
