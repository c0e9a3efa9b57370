package backend

import (
	"context"

	"github.com/naradctl/naradctl-plane/consensus"
)

// Questions are what barriers ask whoever knows how far the log goes. One is under way at a time, and all that come
// meanwhile share the next: an answer counts only for those who came before it was asked for.
type Questions[A any] struct {
	// offered are the channels for answers of those whose question is not under way yet.
	offered chan chan<- A
}

// NewQuestions returns none.
func NewQuestions[A any]() Questions[A] { return Questions[A]{make(chan chan<- A)} }

// Ask waits for the answer to a question that is asked after the call began. ErrNotLeader when over is done before.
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

// Waiting returns first, and what else others stand behind a channel with.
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
