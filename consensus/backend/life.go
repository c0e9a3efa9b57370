// Package backend provides the parts that every consensus.Backend shares: lifecycle, tracking of pending proposals, and
// batching of read barriers. It does not store the log.
package backend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
)

// Life manages a backend's goroutines and shutdown. A backend embeds it to implement Done, Err and Stop.
type Life struct {
	// Stopping is cancelled when shutdown begins.
	Stopping context.Context
	end      context.CancelCauseFunc
	done     chan struct{}
	closeErr error
}

// NewLife returns a Life that has not started.
func NewLife() Life {
	l := Life{done: make(chan struct{})}
	l.Stopping, l.end = context.WithCancelCause(context.Background())
	return l
}

// Run starts the goroutines, which must return once Stopping is cancelled. An error from any of them begins shutdown.
// release is called after all have returned.
func (l *Life) Run(log *zap.Logger, release func() error, goroutines ...func() error) {
	var wg sync.WaitGroup
	for _, f := range goroutines {
		wg.Go(func() {
			if err := f(); err != nil {
				l.End(err)
			}
		})
	}
	go func() {
		<-l.Stopping.Done()
		if err := l.Err(); err != nil {
			log.Error("consensus is stopping", zap.Error(err))
		}
		wg.Wait()
		l.closeErr = release()
		close(l.done)
	}()
}

// End begins shutdown with err as the cause. Only the first cause counts.
func (l *Life) End(err error) { l.end(err) }

// Done implements consensus.Backend.
func (l *Life) Done() <-chan struct{} { return l.done }

// Err implements consensus.Backend.
func (l *Life) Err() error {
	if err := context.Cause(l.Stopping); err != context.Canceled {
		return err
	}
	return nil
}

// Stop implements consensus.Backend.
func (l *Life) Stop() error {
	l.end(nil)
	<-l.done
	return l.closeErr
}

// StopError returns the error for calls made after the backend has stopped.
func (l *Life) StopError() error {
	if err := l.Err(); errors.Is(err, consensus.ErrRemoved) {
		return err
	}
	return consensus.ErrStopped
}

// AwaitSuccessor waits, for at most limit, until a member other than b leads. Call it after transferring leadership.
func AwaitSuccessor(ctx context.Context, b consensus.Backend, limit time.Duration) error {
	late := time.NewTimer(limit)
	defer late.Stop()
	for {
		changed := b.Changed()
		if s := b.Status(); s.Leader != 0 && !s.IsLeader() {
			return nil
		}
		select {
		case <-changed:
		case <-late.C:
			return fmt.Errorf("no member took over leadership in time: %w", consensus.ErrNotReady)
		case <-ctx.Done():
			return ctx.Err()
		case <-b.Done():
			return consensus.ErrStopped
		}
	}
}
