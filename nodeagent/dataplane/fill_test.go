package dataplane

import (
	"context"
	"slices"
	"sync"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// followed is the topic orders, initially on node a, with the follower copy on node f.
type followed struct {
	*testCluster
	parent, child cluster.PartitionID
	owner         *testNode
	move          cluster.MoveID
}

func newFollowed(t *testing.T) *followed {
	c := newCluster(t, DefaultConfig(), "a", "b", "c", "d", "f")
	f := &followed{testCluster: c, owner: c.nodes["a"], move: 70}
	f.parent.Topic = c.topic("orders", "a")
	f.child.Topic = c.follower("copy", f.parent.Topic, "f")
	return f
}

// write produces records and waits until the follower has them.
func (f *followed) write(prefix string, n int) []string {
	f.t.Helper()
	values := numbered(prefix, n)
	f.owner.produce("orders", []byte("k"), values...)
	eventually.Holds(f.t, "the follower has "+prefix, func() bool {
		return slices.Contains(f.nodes["f"].values(f.child), values[n-1])
	})
	return values
}

// stage copies the parent to a node. Promoting that copy loses whatever is written in between.
func (f *followed) stage(node string) (promote func()) {
	f.move++
	to := f.nodes[node]
	staging, err := to.store.Stage(f.t.Context(), f.parent, f.move)
	f.ok(err)
	manifest, err := f.owner.store.Manifest(f.parent, nil)
	f.ok(err)
	for _, file := range manifest.Files {
		r, err := f.owner.store.OpenFile(f.parent, file.Name)
		f.ok(err)
		data := make([]byte, file.Size)
		_, err = r.ReadAt(data, 0)
		f.ok(err)
		f.ok(r.Close())
		f.ok(staging.Write(file.Name, 0, data))
	}
	return func() {
		f.ok(f.owner.store.Close(f.parent))
		_, err := staging.FinalizeForced(f.t.Context(), manifest)
		f.ok(err)
		f.ok(staging.Install(store.Pending{MoveID: f.move}))
		f.ok(to.store.ConfirmFlip(f.parent, f.move))
		f.ok(to.store.Open(f.parent, cluster.Epoch(f.move)))
		f.apply(assign(f.parent.Topic, 0, node, cluster.Epoch(f.move)))
		f.owner = to
	}
}

func (f *followed) reportsLost(want int) {
	f.t.Helper()
	eventually.Holds(f.t, "the follower reports the loss", func() bool {
		sums := f.nodes["f"].svc.Following()
		return len(sums) == 1 && sums[0].Ahead == uint64(want)
	})
}

// fillRestores checks that exactly the lost records are reported, and that a single request restores them.
func (f *followed) fillRestores(lost ...string) {
	f.t.Helper()
	want := slices.Concat(f.owner.values(f.parent), lost)
	f.reportsLost(len(lost))
	for _, restored := range []int{0, len(lost)} {
		got, err := f.owner.svc.Follow().FillTopic(f.t.Context(),
			&nodev1.FillTopicRequest{Topic: "orders", From: "copy"})
		f.ok(err)
		if got.GetRecords() != uint64(len(lost)) || got.GetRestored() != uint64(restored) {
			f.t.Fatalf("got %v, want %d of %d records restored", got, restored, len(lost))
		}
		f.owner.holds(f.parent, want...)
	}
	f.reportsLost(0)
}

func TestFillAfterRepeatedPromotions(t *testing.T) {
	f := newFollowed(t)
	var lost []string
	for _, node := range []string{"b", "c"} {
		f.write("kept-"+node, 50)
		promote := f.stage(node)
		lost = append(lost, f.write("lost-"+node, 5)...)
		promote()
	}
	f.fillRestores(lost...)

	promote := f.stage("d")
	lost = f.write("lost-d", 3)
	promote()
	f.fillRestores(lost...)
}

func TestFillThatAPromotionLostIsRepeated(t *testing.T) {
	f := newFollowed(t)
	f.write("kept", 50)
	promote := f.stage("b")
	lost := f.write("lost", 5)
	promote()
	promote = f.stage("c")
	f.fillRestores(lost...)
	promote()
	f.fillRestores(lost...)
}

func TestFillCoversAPromotionThatTheFollowerMissed(t *testing.T) {
	f := newFollowed(t)
	kept := f.write("kept", 50)
	promote := f.stage("b")
	lost := f.write("lost", 5)
	f.nodes["f"].shutDown()
	promote()
	later := numbered("later", 20)
	f.owner.produce("orders", []byte("k"), later...)
	f.owner.holds(f.parent, slices.Concat(kept, later)...)
	f.stage("c")()
	f.nodes["f"].start()
	f.fillRestores(lost...)
}

func TestFillFromAFollowerOfAnEarlierRelease(t *testing.T) {
	f := newFollowed(t)
	kept := f.write("kept", 50)
	promote := f.stage("b")
	lost := f.write("lost", 5)
	promote()
	ask := func(
		ctx context.Context, _ cluster.PartitionID, req *nodev1.ReadBackRequest,
	) (*nodev1.ReadBackResponse, error) {
		req.Losses = nil
		return f.nodes["f"].svc.Follow().ReadBack(ctx, req)
	}
	for range 2 {
		f.ok(f.owner.svc.BeginFill(t.Context(), f.parent, f.child.Topic, ask))
		f.owner.holds(f.parent, slices.Concat(kept, lost)...)
	}
}

// A rolled-back owner may have reused offsets before it noticed, so the follower cannot skip any of its records.
func TestFollowerRecopiesARolledBackPartition(t *testing.T) {
	f := newFollowed(t)
	values := f.write("old", 20)
	f.ok(f.owner.store.Reached(f.parent, 25, false))
	f.nodes["f"].holds(f.child, slices.Concat(values, values)...)
}

func TestFollowerDoesNotLongPollAfterAFailure(t *testing.T) {
	f := newFollowed(t)
	var waited []bool
	var failure error
	one := &follower{s: f.nodes["f"].svc, child: f.child, parent: f.parent}
	one.ask = func(_ context.Context, req *nodev1.ReadOnRequest) (*nodev1.ReadOnResponse, error) {
		waited = append(waited, req.GetWait().AsDuration() > 0)
		return &nodev1.ReadOnResponse{}, failure
	}
	for _, failure = range []error{nil, errPeerDown, nil, nil} {
		if err := one.take(t.Context()); err != failure {
			t.Fatalf("got %v, want %v", err, failure)
		}
	}
	if want := []bool{false, true, false, true}; !slices.Equal(waited, want) {
		t.Errorf("requests waited %v, want %v", waited, want)
	}
}

// onWait is a context that calls a function when a request starts to wait on it.
type onWait struct {
	context.Context
	call func()
}

func (c onWait) Done() <-chan struct{} {
	c.call()
	return c.Context.Done()
}

func TestFollowerPollEndsWhenTheParentMovesAway(t *testing.T) {
	a, p := oneNode(t)
	ctx := onWait{t.Context(), sync.OnceFunc(func() { a.c.ok(a.store.Close(p)) })}
	_, err := a.svc.Follow().ReadOn(ctx, &nodev1.ReadOnRequest{
		TopicId: uint64(p.Topic), Wait: durationpb.New(followWait),
	})
	if cluster.ReasonOf(err) != cluster.ReasonNotOwner {
		t.Errorf("got %v, want NOT_OWNER", err)
	}
}
