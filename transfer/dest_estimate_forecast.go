package transfer

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A dry run has no passes to measure. Instead the source samples how fast its files change, and then sends random bytes
// with which the destination measures the link. The partition's data stays on its host.

const (
	// samplePath is followed by "topic id-partition". Older sources respond with 404.
	samplePath = BulkPath + "sample/"
	// headerChanges holds the compared bytes, the changed bytes and the nanoseconds in which they changed.
	headerChanges = "Narad-Changes"
	// The link is measured for probeTime or probeBytes. TCP's slow start is over after probeWarmUp.
	probeTime   = 1500 * time.Millisecond
	probeWarmUp = probeTime / 2
	probeBytes  = 64 << 20
	// sampleTimeout bounds the whole measurement.
	sampleTimeout = 5 * time.Second
)

func (s *Source) serveSample(w http.ResponseWriter, r *http.Request) {
	var p cluster.PartitionID
	if _, err := fmt.Sscanf(r.URL.Path, samplePath+"%d-%d", &p.Topic, &p.Index); err != nil {
		http.Error(w, "no such path", http.StatusNotFound)
		return
	}
	var found extension.ChangeSample
	if st := s.cfg.abilitiesOf(p).Pages; st != nil {
		found = st.SampleChanges(r.Context(), p)
	}
	if found.Changed == 0 {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	w.Header().Set(headerChanges, fmt.Sprint(uint64(found.Compared), uint64(found.Changed), int64(found.Window)))
	_, _ = io.CopyN(w, rand.Reader, probeBytes) // the destination hangs up when it has seen enough
}

// forecastTail adds the time to copy the last changes to a dry run's plan. If nothing can be measured, the plan stays
// as it is, and the move itself finds out.
func (m *Mover) forecastTail(
	ctx context.Context, p cluster.PartitionID, plan store.Plan, size cluster.Bytes,
) store.Plan {
	timeout := sampleTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)*2/3) // leaves time for the other checks
	}
	if plan.Warm || plan.Pause == 0 || len(plan.Blockers) > 0 || timeout < 2*probeTime {
		return plan
	}
	ctx, cancel := m.cfg.Runtime.Timeout(ctx, timeout)
	defer cancel()
	c, ok := m.sampleChanges(ctx, p)
	if !ok {
		return plan
	}
	tail := c.lastTail(size, m.settings().MaxPasses)
	if copying := c.copyTime(tail); copying >= time.Second {
		size := func(n cluster.Bytes) string { return humanize.IBytes(uint64(n)) }
		link := cluster.Bytes(float64(c.sampleBytes) / c.sampleTime.Seconds())
		plan.Notes = append(plan.Notes, fmt.Sprintf("the service rewrites about %s/s and the link carries %s/s "+
			"without compression, so about %s would be copied during the downtime",
			size(c.within(time.Second)), size(link), size(tail)))
	}
	plan.Pause += c.copyTime(tail)
	return plan
}

// lastTail predicts what the freeze has to copy after the passes over a tree of the given size.
func (c changes) lastTail(size cluster.Bytes, passes uint32) cluster.Bytes {
	for range passes {
		next := c.within(c.copyTime(size))
		if next > size-size/5 {
			return c.within(c.copyTime(next))
		}
		size = next
	}
	return size
}

// sampleChanges returns the change rate of a partition and the rate of the link from its owner, or false if nothing
// changes or the owner cannot tell.
func (m *Mover) sampleChanges(ctx context.Context, p cluster.PartitionID) (c changes, ok bool) {
	v, err := m.cfg.readMove(ctx, p, 0)
	if err != nil || v.Owner == nil {
		return c, false
	}
	url := fmt.Sprintf("%s%s%d-%d", m.cfg.BaseURL(v.Owner.Address), samplePath, p.Topic, p.Index)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return c, false
	}
	res, err := m.cfg.HTTP.Do(req)
	if err != nil {
		return c, false
	}
	defer res.Body.Close()
	_, err = fmt.Sscan(res.Header.Get(headerChanges), &c.compared, &c.rewritten, &c.window)
	if err != nil || c.rewritten > c.compared || c.window <= 0 {
		return c, false
	}
	c.sampleBytes, c.sampleTime = m.measureLink(ctx, res.Body)
	return c, c.sampleBytes > 0 && c.sampleTime > 0
}

// measureLink returns how many bytes of a body arrive in how much time. It keeps to the node's copy rate.
func (m *Mover) measureLink(ctx context.Context, body io.Reader) (n cluster.Bytes, elapsed time.Duration) {
	clock := m.cfg.Runtime
	began, buf := clock.Now(), make([]byte, min(minPortion, m.portion()))
	var early cluster.Bytes
	var earlyTime time.Duration
	for elapsed < probeTime {
		k, err := body.Read(buf)
		n += cluster.Bytes(k)
		if err == nil {
			err = m.limiter.wait(ctx, k)
		}
		if elapsed = clock.Now() - began; err != nil {
			return n, elapsed
		}
		if elapsed < probeWarmUp {
			early, earlyTime = n, elapsed
		}
	}
	return n - early, elapsed - earlyTime
}
