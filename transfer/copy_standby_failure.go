package transfer

import (
	"context"
	"errors"
	"regexp"
	"syscall"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A standby's own failures halt the move if they recur, whereas failures caused by an unreachable peer are always
// retried. Drivers report both as plain errors, so the agent's own observations decide.

// standbyError marks a failure of the initial copy or of the standby's start.
type standbyError struct{ error }

func (e standbyError) Unwrap() error { return e.error }

// connectionLost matches how clients describe a stream that ended prematurely.
var connectionLost = regexp.MustCompile(
	`(?i)\bEOF\b|broken pipe|connection (reset|lost|closed|unexpectedly)|(closed|lost) (the )?connection`)

// classify wraps the error of a poll in standbyError if the standby itself has failed. An error with another cause,
// such as a full disk or an unreachable source, is returned unchanged.
func (s *standby) classify(ctx context.Context, err error) error {
	_, refusal := errors.AsType[*cluster.Error](err)
	_, driverUnreachable := errors.AsType[*connect.Error](err)
	lost := errors.Is(err, store.ErrStandbyLost)
	switch {
	case ctx.Err() != nil, refusal, errors.Is(err, syscall.ENOSPC):
		return err
	case driverUnreachable, errors.Is(err, context.DeadlineExceeded):
		s.link.interrupted.Store(true)
		return err
	case s.streaming && !lost:
		return err // the next attempt resumes the standby, and copies nothing again
	}
	repeated := lost && s.failed // a standby that is lost right after an error is the same failure
	s.failed, s.streaming = !lost, false
	// The standby may have noticed that the source is gone before this agent has.
	unreachable := s.checkSource(ctx) != nil || s.tunnel.down.Load()
	// The source also ends a stream when it refuses the standby, so the end alone is no evidence.
	cut := s.tunnel.ended.Swap(false) && connectionLost.MatchString(err.Error())
	if s.link.interrupted.Swap(false) || unreachable || cut || repeated {
		return err
	}
	return standbyError{err}
}

// releaseHaltedStandby closes the streams of a standby whose move has halted. The source then undoes its preparation as
// for any silent destination, and retains nothing more for it.
func (r *run) releaseHaltedStandby() {
	if s, ok := r.copier.(*standby); ok && (r.st.StandbyCause != "" || r.st.Remedy.Action == cluster.RescueFiles) {
		r.copier = nil
		s.tunnel.close()
	}
}
