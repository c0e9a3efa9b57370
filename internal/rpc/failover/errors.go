package failover

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// ErrOutcomeUnknown marks a mutation that may be applied now, later or never.
var ErrOutcomeUnknown = errors.New("the outcome is unknown")

// DetailOf returns the cluster's error detail, or nil if there is none, for example because no response arrived.
func DetailOf(err error) *planev1.ErrorDetail {
	var ce *connect.Error
	if !errors.As(err, &ce) {
		return nil
	}
	for _, d := range ce.Details() {
		if m, err := connectproto.UnmarshalErrorDetail(d); err == nil {
			if detail, ok := m.(*planev1.ErrorDetail); ok {
				return detail
			}
		}
	}
	return nil
}

// Attempt is an address that did not answer, and why.
type Attempt struct {
	Address string
	Err     error
}

// UnreachableError means that no address answered.
type UnreachableError struct {
	Party    string
	Attempts []Attempt
	// Cause is the context's end, or ErrOutcomeUnknown, or both, or nil.
	Cause error
}

// Error lists each address with its error.
func (e *UnreachableError) Error() string {
	var each []string
	for _, a := range e.Attempts {
		each = append(each, fmt.Sprintf("%s: %v", a.Address, shorten(a.Err)))
	}
	text := fmt.Sprintf("no %s answers: %s", e.Party, strings.Join(each, "; "))
	if errors.Is(e.Cause, ErrOutcomeUnknown) {
		text += "; " + ErrOutcomeUnknown.Error()
	}
	return text
}

// Unwrap returns the cause.
func (e *UnreachableError) Unwrap() error { return e.Cause }

// RejectedError means that a connection failed because of the client's TLS settings or credentials. The request was
// not processed, and a retry fails in the same way.
type RejectedError struct{ Err error }

func (e *RejectedError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *RejectedError) Unwrap() error { return e.Err }

// AllRejected reports whether there are attempts, and each has failed with a RejectedError.
func AllRejected(attempts []Attempt) bool {
	for _, a := range attempts {
		if _, ok := errors.AsType[*RejectedError](a.Err); !ok {
			return false
		}
	}
	return len(attempts) > 0
}

// shorten reduces a network error to its cause.
func shorten(err error) error {
	var op *net.OpError
	if errors.As(err, &op) {
		return op.Err
	}
	var ce *connect.Error
	if errors.As(err, &ce) && ce.Code() == connect.CodeUnimplemented {
		return errors.New(
			"the server does not implement this request: it runs an older version, or is a different service")
	}
	if errors.As(err, &ce) && ce.Message() != "" {
		return errors.New(ce.Message())
	}
	return err
}
