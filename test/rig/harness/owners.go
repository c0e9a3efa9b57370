package harness

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/history"
)

// Owners watches all controllers. It checks the watch guarantees, and that they agree on the owner of each epoch.
type Owners struct {
	dialer  *Dialer
	wg      sync.WaitGroup
	watches history.Watches
	mu      struct {
		sync.Mutex
		owners     map[ownership]string
		violations []string
		flips      int
		// removed holds the removals that each controller has reported, and returned the nodes that appeared again.
		removed  map[removal]bool
		returned map[string]bool
	}
}

type removal struct{ controller, node string }

type ownership struct {
	topic uint64
	index uint32
	epoch uint64
}

// WatchOwners follows the controllers at addresses until ctx ends.
func (d *Dialer) WatchOwners(ctx context.Context, addresses []string) *Owners {
	o := &Owners{dialer: d}
	o.mu.owners = map[ownership]string{}
	o.mu.removed, o.mu.returned = map[removal]bool{}, map[string]bool{}
	for _, a := range addresses {
		stream := o.watches.Stream(a)
		o.wg.Go(func() {
			var after uint64
			for ctx.Err() == nil {
				after = o.follow(ctx, a, stream, after)
				backoff.Sleep(ctx, 100*time.Millisecond)
			}
		})
	}
	return o
}

// follow reads one stream to its end and returns the revision to resume after; zero starts from a snapshot.
func (o *Owners) follow(ctx context.Context, address string, record *history.Stream, after uint64) uint64 {
	stream, err := o.dialer.ClientsOf(address).WatchRoutes(ctx, &planev1.WatchRoutesRequest{AfterRevision: after})
	if err != nil {
		return after
	}
	record.Open(after)
	for {
		m, err := stream.Receive()
		if err != nil {
			if after > 0 && isCompacted(err) {
				return 0
			}
			return after
		}
		switch e := m.GetEvent().(type) {
		case *planev1.WatchRoutesResponse_Snapshot:
			o.note(address, e.Snapshot.GetChanges())
			record.Snapshot(m.GetRevision(), e.Snapshot.GetFirst(), e.Snapshot.GetLast())
			if e.Snapshot.GetLast() {
				after = m.GetRevision()
			}
		case *planev1.WatchRoutesResponse_Delta:
			record.Delta(m.GetRevision(), content(e.Delta))
			after = m.GetRevision()
			o.note(address, e.Delta.GetChanges())
		case *planev1.WatchRoutesResponse_Progress:
			record.Progress(m.GetRevision())
			after = m.GetRevision()
		}
	}
}

func (o *Owners) note(address string, changes []*planev1.Change) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, c := range changes {
		if node := c.GetNodeRemoved(); node != "" {
			o.mu.removed[removal{address, node}] = true
		}
		if node := c.GetNode().GetNodeId(); o.mu.removed[removal{address, node}] {
			o.mu.returned[node] = true
		}
		a := c.GetAssignment()
		if a == nil {
			continue
		}
		k := ownership{a.GetPartition().GetTopicId(), a.GetPartition().GetIndex(), a.GetOwnerEpoch()}
		switch before, ok := o.mu.owners[k]; {
		case !ok:
			o.mu.owners[k] = a.GetOwner()
			o.mu.flips++
		case before != a.GetOwner():
			o.mu.violations = append(o.mu.violations, fmt.Sprintf("%s: %d/%d at epoch %d is owned by %s and by %s",
				address, k.topic, k.index, k.epoch, before, a.GetOwner()))
		}
	}
}

// content encodes a delta deterministically, for comparison between streams.
func content(d *planev1.Delta) string {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(d)
	if err != nil {
		panic(err) // a message that was just decoded always encodes
	}
	return string(b)
}

// Violations returns the violations so far.
func (o *Owners) Violations() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	out := append([]string(nil), o.mu.violations...)
	for _, v := range o.watches.Check() {
		out = append(out, v.String())
	}
	return out
}

// Returned reports whether a node has been a member after its removal, however briefly.
func (o *Owners) Returned(node string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.returned[node]
}

// Wait waits for the watchers' end, after their ctx has ended.
func (o *Owners) Wait() { o.wg.Wait() }
