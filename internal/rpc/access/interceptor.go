package access

import (
	"cmp"
	"context"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// recheckInterval is how often an open call is authorized again.
const recheckInterval = 500 * time.Millisecond

// idleRecheckInterval applies to an agent's long poll for zero records. Every idle consumer keeps one open at every
// owner, and its response carries no records.
const idleRecheckInterval = 10 * time.Second

// Interceptor restricts each agent to acting for its own node, and ends an open call when the caller loses access.
// Every server behind a Guard needs this interceptor, which works on all transports.
func Interceptor(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		c := CallerOf(ctx)
		if c == nil {
			return next(ctx, spec, stream)
		}
		reads := spec.StreamType != connect.StreamTypeUnary ||
			c.route.need == planev1.Access_ACCESS_VIEWER || c.route.name == "Consume"
		if !reads && c.credentials == (credentials{}) {
			return next(ctx, spec, stream) // plain HTTP: there is nothing to revoke
		}
		call := &openCall{ServerStream: stream, caller: c, reads: reads}
		call.forNode = c.route.need == planev1.Access_ACCESS_NODE && strings.HasPrefix(spec.Procedure, "/naradplane.")
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		// Most calls end before the timer fires, and never start a goroutine.
		timer := time.AfterFunc(recheckInterval, func() { cancel(call.monitor(ctx)) })
		defer timer.Stop()
		err := next(ctx, spec, call)
		// Invariant I8: an interrupted mutation may have been applied, so only reads are reported as refused.
		if cause := context.Cause(ctx); err != nil && reads && cluster.ReasonOf(cause) == cluster.ReasonForbidden {
			return wire.ErrorToConnect(cause)
		}
		return err
	}
}

// openCall is a call in progress.
type openCall struct {
	connect.ServerStream
	caller  *Caller
	reads   bool // the response may be withheld without hiding a mutation
	forNode bool // an agent calls a controller
	request atomic.Pointer[nodeRequest]
	idle    atomic.Bool // see idleRecheckInterval
}

// monitor returns when the call ends or is no longer authorized.
func (o *openCall) monitor(ctx context.Context) error {
	tick := time.NewTicker(recheckInterval)
	defer tick.Stop()
	if o.idle.Load() {
		tick.Reset(idleRecheckInterval)
	}
	for {
		if err := o.recheck(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// recheck authorizes the call against the current grants and members.
func (o *openCall) recheck() error {
	guard := o.caller.guard
	now, err := guard.identify(o.caller.credentials, guard.Access())
	if err != nil || now.unrestricted() {
		return err
	}
	if err := now.authorize(o.caller.route); err != nil {
		return err
	}
	if req := o.request.Load(); req != nil {
		return now.actFor(*req)
	}
	now.route, now.purpose = o.caller.route, o.caller.purpose
	return cmp.Or(now.authorizeTopic(o.caller.topic.Load()), now.authorizeWatch(o.caller.watch.Load()))
}

// recheckIfChanged calls recheck only if the access list has changed or the grant has expired. That is cheap enough for
// each message.
func (o *openCall) recheckIfChanged() error {
	c := o.caller
	if c.guard.Access().Version == c.list.Version && c.grant.Lives(time.Now()) {
		return nil
	}
	return wire.ErrorToConnect(o.recheck())
}

// Receive implements connect.ServerStream. A request body can arrive long after its headers were authorized.
func (o *openCall) Receive(msg any) error {
	if err := o.ServerStream.Receive(msg); err != nil {
		return err
	}
	if poll, ok := msg.(*nodev1.ConsumeOwnedRequest); ok {
		o.idle.Store(poll.GetMaxRecords() == 0)
	}
	if revoke, ok := msg.(*planev1.RevokeHandoffRequest); ok && revoke.GetOpenFailure() != nil {
		msg = revoke.GetOpenFailure() // only the destination may report that it cannot open a partition
	}
	if req, ok := msg.(nodeRequest); ok && o.forNode {
		o.request.Store(&req)
		return wire.ErrorToConnect(o.recheck())
	}
	return o.recheckIfChanged()
}

// Send implements connect.ServerStream.
func (o *openCall) Send(msg any) error {
	if o.reads {
		if err := o.recheckIfChanged(); err != nil {
			return err
		}
	}
	return o.ServerStream.Send(msg)
}
