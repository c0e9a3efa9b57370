package partitionlog

import "context"

// Yields implements store.Staging. A copy yields while the node serves clients, unless it is hurried.
func (st *staging) Yields() bool { return !st.hurried.Load() && st.s.opts.Pacer.Yields() }

// Hurry implements store.Staging.
func (st *staging) Hurry(on bool) { st.hurried.Store(on) }

// serialized runs one step of a copy. Copies that yield run their steps one at a time, because concurrent steps delay
// clients: with three copies on two CPUs, the median produce latency rose from 3 ms to 10 ms.
func (st *staging) serialized(step func()) {
	if st.Yields() {
		st.s.copying.Lock()
		defer st.s.copying.Unlock()
	}
	step()
}

// pace waits until the copy may read n bytes back. The transfer paces the writes.
func (st *staging) pace(ctx context.Context, n int) error {
	if st.hurried.Load() {
		return ctx.Err()
	}
	return st.s.opts.Pacer.Wait(ctx, n)
}
