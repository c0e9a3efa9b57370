package rest

import (
	"bytes"
	"context"
	"errors"
	"io"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/budget"
	"github.com/naradctl/naradctl-plane/internal/rpc/spelling"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// maxElements bounds the repeated fields of one request. Even empty elements cost memory and time to decode, so they
// are counted first.
const maxElements = 100_000

// maxFields also allows for the request's other fields.
const maxFields = maxElements + 100

// maxCommas is the equivalent bound for JSON, allowing four fields per element.
const maxCommas = 4 * maxElements

func tooMany() error {
	return wire.ErrorToConnect(cluster.Invalid("request",
		"repeated fields have more than %d elements; send several requests", maxElements))
}

// elementBytes approximates the memory of a decoded element, which may take only two bytes in a request.
const elementBytes = 64

// chargeJSON charges the request's memory budget for decoding a JSON body. The body counts a second time, because the
// decoder copies each string before decoding base64.
func chargeJSON(ctx context.Context, b []byte) error {
	return budget.Of(ctx).Charge(len(b) + elementBytes*min(bytes.Count(b, []byte{','}), maxCommas))
}

// countFields returns the number of top-level fields, counting each element of a repeated field.
func countFields(b []byte) (n int) {
	for ; len(b) > 0; n++ {
		b = b[prefix(b, 1):]
	}
	return n
}

// codecs returns the standard codecs with the limits on a request's number of elements. limit bounds a message after
// decompression.
func codecs(limit int64) []connect.Codec {
	return []connect.Codec{
		inflating{binary{connectproto.NewBinaryCodec()}, limit}, inflating{text{spelling.NewCodec()}, limit},
	}
}

type binary struct{ *connectproto.BinaryCodec }

// UnmarshalRead implements connect.Codec.
func (c binary) UnmarshalRead(ctx context.Context, src io.Reader, msg any) error {
	if whole, ok := src.(interface{ Bytes() []byte }); ok && len(whole.Bytes()) > maxFields {
		if b := whole.Bytes(); prefix(b, maxFields) < len(b) {
			switch msg.(type) {
			case *planev1.HeartbeatRequest, *planev1.ClaimPartitionsRequest:
				// These may list every partition of an agent.
			default:
				if !handlerCounts(msg) {
					return tooMany()
				}
				// Decode only a prefix. It still exceeds the handler's own limit.
				src = bytes.NewBuffer(b[:prefix(b, maxFields)])
			}
		}
	}
	if whole, ok := src.(interface{ Bytes() []byte }); ok {
		if err := budget.Of(ctx).Charge(elementBytes * countFields(whole.Bytes())); err != nil {
			return err
		}
	}
	return c.BinaryCodec.UnmarshalRead(ctx, src, msg)
}

// handlerCounts reports whether a request's handler limits its elements itself, which gives a clearer error.
func handlerCounts(msg any) bool {
	switch msg.(type) {
	case *nodev1.ProduceRequest, *nodev1.AckRequest, *nodev1.ExtendRequest, *planev1.PlanMovesRequest,
		*planev1.DecommissionRequest:
		return true
	}
	return false
}

// prefix returns the encoded size of a message's first n fields, counting each element of a repeated field. It leaves
// malformed input to the decoder.
func prefix(b []byte, n int) int {
	at := 0
	for ; n > 0 && at < len(b); n-- {
		_, _, size := protowire.ConsumeField(b[at:])
		if size < 0 {
			return len(b)
		}
		at += size
	}
	return at
}

type text struct{ spelling.Codec }

// UnmarshalRead implements connect.Codec.
func (c text) UnmarshalRead(ctx context.Context, src io.Reader, msg any) error {
	if whole, ok := src.(interface{ Bytes() []byte }); ok {
		if bytes.Count(whole.Bytes(), []byte{','}) > maxCommas {
			return tooMany()
		}
		if err := chargeJSON(ctx, whole.Bytes()); err != nil {
			return err
		}
	}
	err := c.Codec.UnmarshalRead(ctx, src, msg)
	if _, refused := errors.AsType[*spelling.Error](err); refused {
		return invalidBody(err)
	}
	return err
}
