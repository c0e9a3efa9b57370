package budget

import (
	"context"
	"path"
	"regexp"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
)

// share limits one reservation to this fraction of the limit. The fraction falls with the square of the free bytes, so
// that over a hundred slow readers get small batches before any is refused.
const share = 16

// Responses bounds the responses that are being built or written. It is safe for concurrent use.
type Responses struct {
	limit int64
	wait  time.Duration
	used  atomic.Int64
	// turn is held by the first waiter, which alone receives from freed. The others queue for it in order.
	turn, freed chan struct{}
}

// NewResponses returns a limit of the given bytes. A reservation waits for them for at most wait.
func NewResponses(bytes int64, wait time.Duration) *Responses {
	return &Responses{limit: bytes, wait: wait, turn: make(chan struct{}, 1), freed: make(chan struct{}, 1)}
}

// take reserves memory without waiting. allowed is the size that the response should aim for, at most want. charged is
// the larger of allowed and least. Both are zero if too little memory is free.
func (r *Responses) take(want, least int64) (charged, allowed int64) {
	for {
		used := r.used.Load()
		free := r.limit - used
		allowed = min(want, max(free*free/r.limit/share, Free))
		if charged = max(allowed, least); charged > free {
			return 0, 0
		}
		if r.used.CompareAndSwap(used, used+charged) {
			return charged, allowed
		}
	}
}

// await is take, with a wait for free bytes.
func (r *Responses) await(ctx context.Context, want, least int64) (charged, allowed int64) {
	if charged, allowed = r.take(want, least); charged > 0 {
		return charged, allowed
	}
	ctx, cancel := context.WithTimeout(ctx, r.wait)
	defer cancel()
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return 0, 0
	}
	for {
		if charged, allowed = r.take(want, least); charged > 0 {
			return charged, allowed
		}
		select {
		case <-r.freed:
		case <-ctx.Done():
			return 0, 0
		}
	}
}

func (r *Responses) add(n int64) {
	if r.used.Add(n); n < 0 {
		select {
		case r.freed <- struct{}{}:
		default: // a signal is pending
		}
	}
}

func (r *Responses) refusal() error {
	return cluster.Limit("response_memory", time.Second,
		"the responses that clients have yet to receive fill this daemon's limit of %d MiB: retry", r.limit>>20)
}

// ReserveResponse reserves memory for a response that is about to be built, replacing any earlier reservation. allowed
// is how many of the wanted bytes the response may use. least is the size that the response may reach regardless, such
// as the size of one record. want and least must be positive.
func (a *Account) ReserveResponse(ctx context.Context, want, least int64) (allowed int64, err error) {
	if a == nil || a.budget.Responses == nil {
		return want, nil
	}
	a.ReleaseResponse()
	charged, allowed := a.budget.Responses.await(ctx, want, least)
	if charged == 0 {
		return 0, a.budget.Responses.refusal()
	}
	a.response.Store(charged)
	return allowed, nil
}

// ReleaseResponse releases the charge of the response.
func (a *Account) ReleaseResponse() {
	if a != nil && a.response.Load() != 0 {
		a.budget.Responses.add(-a.response.Swap(0))
	}
}

// chargeResponse sets the charge to the size of the finished response. It refuses only one that has no reservation and
// may be withheld. The last response to fit may exceed the limit, so that no response is too large to be sent at all.
func (a *Account) chargeResponse(size int64, withholdable bool) error {
	r := a.budget.Responses
	switch {
	case size <= Free:
		a.ReleaseResponse()
	case withholdable && a.response.Load() == 0 && r.used.Load() >= r.limit:
		return r.refusal()
	default:
		r.add(size - a.response.Swap(size))
	}
	return nil
}

// readOnly matches the methods whose responses may be withheld. Invariant I8: an applied mutation is never refused.
var readOnly = regexp.MustCompile(`^(Get|List|Describe|Explain|Plan|Read)`)

// Interceptor charges each unary response to the account of its request.
func Interceptor(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		if a := Of(ctx); a != nil && a.budget.Responses != nil && spec.StreamType == connect.StreamTypeUnary {
			stream = chargedStream{stream, a, spec.Procedure}
		}
		return next(ctx, spec, stream)
	}
}

type chargedStream struct {
	connect.ServerStream
	account   *Account
	procedure string
}

// Send implements connect.ServerStream.
func (s chargedStream) Send(msg any) error {
	if m, ok := msg.(proto.Message); ok {
		size := int64(proto.Size(m))
		withholdable := size > Free && readOnly.MatchString(path.Base(s.procedure))
		if err := s.account.chargeResponse(size, withholdable); err != nil {
			return wire.ErrorToConnect(err)
		}
	}
	return s.ServerStream.Send(msg)
}
