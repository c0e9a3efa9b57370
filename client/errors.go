package client

import (
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// ErrOutcomeUnknown marks a mutation whose response was lost. It may have been applied, or may be applied later.
// Test for it with errors.Is.
var ErrOutcomeUnknown = failover.ErrOutcomeUnknown

// DetailOf returns the cluster's error detail; nil if no response arrived.
func DetailOf(err error) *planev1.ErrorDetail { return failover.DetailOf(err) }

// ReasonOf returns the reason of a refusal, for callers to branch on. It is unspecified if there is no detail.
func ReasonOf(err error) planev1.ErrorReason { return DetailOf(err).GetReason() }

var errClientClosed = errors.New("client: the client is closed")

// The constructors of the refusals that the client derives from the routes.
var (
	invalidError  = refusal(connect.CodeInvalidArgument, planev1.ErrorReason_ERROR_REASON_INVALID)
	notFoundError = refusal(connect.CodeNotFound, planev1.ErrorReason_ERROR_REASON_NOT_FOUND)
	blockedError  = refusal(connect.CodeFailedPrecondition, planev1.ErrorReason_ERROR_REASON_BLOCKED)
)

// refusal returns a constructor of errors that ReasonOf understands like the cluster's own.
func refusal(code connect.Code, reason planev1.ErrorReason) func(format string, args ...any) error {
	return func(format string, args ...any) error {
		detail, _ := connectproto.NewErrorDetail(&planev1.ErrorDetail{Reason: reason}) // a reason always marshals
		return connect.NewError(code, fmt.Sprintf(format, args...)).WithDetail(detail)
	}
}

// Attempt is an address that did not answer, and why.
type Attempt struct {
	Address string
	Err     error
}

// UnreachableError means that no address answered.
type UnreachableError struct {
	// Party is "controller" or "agent".
	Party string
	// Attempts holds the last attempt at each address, in order.
	Attempts []Attempt
	cause    error // the context's end, or ErrOutcomeUnknown; or nil
}

// Error lists each address with its error.
func (e *UnreachableError) Error() string { return e.internal().Error() }

func (e *UnreachableError) internal() *failover.UnreachableError {
	inner := &failover.UnreachableError{Party: e.Party, Cause: e.cause}
	for _, a := range e.Attempts {
		inner.Attempts = append(inner.Attempts, failover.Attempt(a))
	}
	return inner
}

// Unwrap returns the context's error when it ended first, and ErrOutcomeUnknown for a mutation that may have been
// applied.
func (e *UnreachableError) Unwrap() error { return e.cause }

// denialGrace is how long producers, consumers and watches retry a denial. A new grant or token takes a moment to
// reach every daemon.
const denialGrace = time.Second

// denied reports whether the cluster refuses the client's credentials or TLS settings.
func denied(err error) bool {
	if e, ok := errors.AsType[*UnreachableError](err); ok {
		return failover.AllRejected(e.internal().Attempts)
	}
	return ReasonOf(err) == planev1.ErrorReason_ERROR_REASON_FORBIDDEN
}

// refused reports whether the request itself is at fault.
func refused(err error) bool {
	switch d := DetailOf(err); d.GetReason() {
	case planev1.ErrorReason_ERROR_REASON_INVALID, planev1.ErrorReason_ERROR_REASON_NOT_FOUND:
		return true
	case planev1.ErrorReason_ERROR_REASON_LIMIT:
		return d.GetRetryAfter() == nil
	}
	return false
}

// retries decides when the retries of one operation are futile. The zero value is ready for use.
type retries struct {
	denial error // the first of consecutive denials
	since  time.Time
}

// permanent takes the result of each attempt, and returns the error to give up with, or nil to retry. An invalid
// request is final immediately, and denials after denialGrace. The first denial is the one returned, because it names a
// revoked token, while later connections only fail their handshakes.
func (r *retries) permanent(err error) error {
	switch {
	case refused(err):
		return err
	case !denied(err):
		r.denial = nil
	case r.denial == nil:
		r.denial, r.since = err, time.Now()
	case time.Since(r.since) >= denialGrace:
		return r.denial
	}
	return nil
}

// public converts the internal UnreachableError to the exported type.
func public(err error) error {
	inner, ok := err.(*failover.UnreachableError)
	if !ok {
		return err
	}
	e := &UnreachableError{Party: inner.Party, cause: inner.Cause}
	for _, a := range inner.Attempts {
		e.Attempts = append(e.Attempts, Attempt(a))
	}
	return e
}
