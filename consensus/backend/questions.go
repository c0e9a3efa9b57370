package backend

import (
	"context"

	"github.com/naradctl/naradctl-plane/consensus"
)

// Questions batches the commit index queries of read barriers. One query is in flight at a time. Callers that arrive
// meanwhile share the next query, because an answer is linearizable only if the query was sent after the caller
// arrived.
type Questions[A any] struct {
	// offered carries the reply channels of callers waiting for the next query.
	offered chan chan<- A
}

// NewQuestions returns a batcher. Call Run to serve it.
func NewQuestions[A any]() Questions[A] { return Questions[A]{make(chan chan<- A)} }

// Ask returns the answer to a query that was sent after the call began. Closing over signals the end of leadership, and
// makes Ask return ErrNotLeader.
func (qs Questions[A]) Ask(ctx context.Context, l *Life, over <-chan struct{}) (answer A, err error) {
	if l.Stopping.Err() != nil {
		return answer, l.StopError()
	}
	answers := make(chan A, 1)
	for offered := qs.offered; ; {
		select {
		case offered <- answers:
			offered = nil
		case answer = <-answers:
			return answer, nil
		case <-over:
			return answer, consensus.ErrNotLeader
		case <-ctx.Done():
			return answer, ctx.Err()
		case <-l.Stopping.Done():
			return answer, l.StopError()
		}
	}
}

// Run answers questions until the backend stops. It repeats ask until that succeeds.
func (qs Questions[A]) Run(l *Life, ask func(context.Context) (A, error)) error {
	for {
		select {
		case first := <-qs.offered:
			waiting := Waiting(first, qs.offered)
			answer, err := ask(l.Stopping)
			for ; err != nil; answer, err = ask(l.Stopping) {
				if l.Stopping.Err() != nil {
					return nil
				}
			}
			for _, w := range waiting {
				w <- answer
			}
		case <-l.Stopping.Done():
			return nil
		}
	}
}

// Waiting returns first, followed by all values that can be received from offered without blocking.
func Waiting[T any](first T, offered <-chan T) []T {
	for all := []T{first}; ; {
		select {
		case next := <-offered:
			all = append(all, next)
		default:
			return all
		}
	}
}
