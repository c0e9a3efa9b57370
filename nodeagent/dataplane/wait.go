package dataplane

import (
	"context"
	"iter"
	"reflect"
	"time"

	"golang.org/x/sync/errgroup"
)

// wait blocks until the deadline passes, sign is closed or ctx ends. It reports whether the deadline passed.
func wait(ctx context.Context, sign <-chan struct{}, until time.Time) bool {
	t := time.NewTimer(time.Until(until))
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-sign:
	case <-ctx.Done():
	}
	return false
}

// maxSelect is how many channels one goroutine waits on. reflect.Select accepts at most 65,536.
const maxSelect = 4096

// waitAny returns when a channel is closed, at until, or when ctx or stop ends.
func waitAny(ctx context.Context, stop <-chan struct{}, changed []<-chan struct{}, until time.Time) {
	if len(changed) > maxSelect {
		var wake context.CancelFunc
		ctx, wake = context.WithCancel(ctx)
		defer wake()
		go func(rest []<-chan struct{}) {
			waitAny(ctx, stop, rest, until)
			wake()
		}(changed[maxSelect:])
		changed = changed[:maxSelect]
	}
	t := time.NewTimer(time.Until(until))
	defer t.Stop()
	cases := make([]reflect.SelectCase, 0, len(changed)+3)
	add := func(ch any) {
		cases = append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(ch)})
	}
	add(t.C)
	add(ctx.Done())
	add(stop)
	for _, ch := range changed {
		add(ch)
	}
	reflect.Select(cases)
}

var closed = func() chan struct{} {
	ch := make(chan struct{})
	close(ch)
	return ch
}()

// parallel bounds the goroutines of one request.
const parallel = 16

// each calls fn for all pairs concurrently and waits for them. The last call runs on the caller's goroutine.
func each[K, V any](pairs iter.Seq2[K, V], fn func(K, V)) {
	var g errgroup.Group
	g.SetLimit(parallel)
	var last func()
	for k, v := range pairs {
		if other := last; other != nil {
			g.Go(func() error { other(); return nil })
		}
		last = func() { fn(k, v) }
	}
	if last != nil {
		last()
	}
	_ = g.Wait() // the functions return no errors
}
