package partitionlog

import "context"

// change runs fn, which changes the log's state and saves it, unless the log is frozen or closed. It holds the write
// lock, which a freeze waits for, so a change is either in a move's final manifest or refused with FROZEN.
//
// Every change except an append must go through here. TestEveryChangeOfALogRespectsTheFreeze in test/arch enforces
// that, and lists the few that a move may lose without harm.
func (l *Log) change(ctx context.Context, fn func() error) error {
	select {
	case l.write <- struct{}{}:
		defer func() { <-l.write }()
	case <-l.ended:
		return notOwner(l.p)
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := l.checkOpen(); err != nil {
		return err
	}
	if t := l.Frozen(); t != nil {
		return frozenError(l.p, *t)
	}
	return fn()
}

// changeGroup is change for a client's request.
//
// Invariant I10: a source that was suspended must not confirm a change that a promoted destination cannot have.
func (l *Log) changeGroup(fn func() error) error {
	err := l.change(context.Background(), fn)
	if err == nil && !l.leased() {
		return l.leaseExpiredError()
	}
	return err
}

// maintain is change for periodic work, which skips a log that is frozen, closed or damaged.
func (l *Log) maintain(fn func() error) (err error) {
	_ = l.change(context.Background(), func() error {
		if l.usable() == nil {
			err = fn()
		}
		return nil
	})
	return err
}
