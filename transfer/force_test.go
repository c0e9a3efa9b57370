package transfer_test

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer"
)

// The source dies during the move, with records that the destination lacks. Once it is declared dead, the destination
// promotes its copy. The returning source serves nothing: it quarantines its copy, salvages the missing records
// including the hidden tail, and only then deletes the copy.
func TestForcedPromotionAndSalvage(t *testing.T) {
	p, a, b, id := pair(t)
	want := fill(t, a, id, "kept", 30, 100)
	move, late := promoteAway(t, p, a, b, id, 2, 100)
	moved(t, p, id, "b")
	checkHolds(t, b, id, want)
	o, ok := p.outcome(id, move)
	if !ok || o.Kind != cluster.OutcomeForced || o.PromotedLEO != 30 {
		t.Fatalf("outcome %+v, %t; want forced with 30 records", o, ok)
	}
	a.boot()
	if err := a.append(id, "never"); err == nil {
		t.Fatal("the source accepts after a promotion")
	}
	a.register()
	reclaimed(t, p, a, id, move)
	got := a.salvagedValues()
	if !slices.Equal(got, late) {
		t.Errorf("salvaged %d records %.80q, want exactly the %d late ones", len(got), got, len(late))
	}
}

// The partition moves back before its stale copy was reclaimed. That copy is quarantined, is neither served nor reused,
// and is reclaimed by its identity while the new one serves.
func TestMoveBackBeforeReclaim(t *testing.T) {
	p, a, b, id := pair(t)
	want := fill(t, a, id, "r", 30, 100)
	release := a.keepCopies()
	p.setTarget(id, "b")
	moved(t, p, id, "b")
	eventually.Holds(t, "closed at a", a.closed)
	want = append(want, fill(t, b, id, "at-b", 10, 100)...)
	p.setTarget(id, "a")
	moved(t, p, id, "a")
	checkHolds(t, a, id, want)
	if got, _ := a.read(id); len(got) != len(want) {
		t.Errorf("%d records at home, want %d", len(got), len(want))
	}
	release()
	eventually.Holds(t, "only the new copy is left", a.onlyServes)
	if err := a.append(id, "still open"); err != nil {
		t.Error(err)
	}
}

// notReclaimed checks that a node keeps the copy of a flipped move.
func notReclaimed(t *testing.T, n *node, why string) {
	t.Helper()
	for range 5 {
		if done, _, err := n.reclaim.Step(t.Context(), n.source.Ended()[0]); done || err != nil {
			t.Fatalf("reclaimed, although %s: %t, %v", why, done, err)
		}
	}
}

// The new owner dies after the flip but before it opens the partition. The source keeps its copy.
func TestNoReclaimBeforeTheOwnerOpened(t *testing.T) {
	p, a, b, id := pair(t)
	fill(t, a, id, "r", 30, 100)
	died := make(chan struct{})
	b.before("opening", sync.OnceValue(func() error { close(died); return errCrash }))
	p.setTarget(id, "b")
	<-died
	b.kill()
	eventually.Holds(t, "a knows that it is not the owner", func() bool { return len(a.source.Ended()) == 1 })
	notReclaimed(t, a, "b has not opened")
	if copies := a.copies(); len(copies) != 1 {
		t.Fatalf("copies at a: %v", copies)
	}
}

// The new owner opens its copy and is then declared dead. Its disk may be lost, so the source keeps its own copy.
func TestI9CopyStaysWhileTheOwnerIsDead(t *testing.T) {
	p, a, b, id := pair(t)
	fill(t, a, id, "r", 30, 100)
	release := a.keepCopies()
	p.setTarget(id, "b")
	moved(t, p, id, "b")
	eventually.Holds(t, "a knows that it is not the owner", func() bool { return len(a.source.Ended()) == 1 })
	inc, _ := b.session()
	b.kill()
	p.markDead("b", inc)
	release()
	notReclaimed(t, a, "the owner is dead")
	b.start()
	eventually.Holds(t, "reclaimed when the owner is back", func() bool { return len(a.copies()) == 0 })
}

// A bulk read is refused before the registration, and for a wrong move, a wrong incarnation, an unknown file or an
// unsynced range.
func TestBulkReadsAreChecked(t *testing.T) {
	p, a, _, id := pair(t)
	fill(t, a, id, "r", 10, 100)
	p.cut(func(n cluster.NodeID, method string, after bool) bool { return method == "GrantHandoff" })
	move := p.setTarget(id, "b")
	eventually.Holds(t, "begun", func() bool { return a.source.HasMarker(id) })
	m, err := a.store.Manifest(id, nil)
	must.OK(t, err)
	f := m.Files[0]
	get := func(change func(h http.Header), path string) int {
		t.Helper()
		url := "http://" + a.server.Addr + strings.NewReplacer("TOPIC", itoa(uint64(id.Topic)), "FILE",
			f.Name).Replace(path)
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		must.OK(t, err)
		inc, _ := a.session()
		req.Header.Set(transfer.HeaderMoveID, itoa(uint64(move)))
		req.Header.Set(transfer.HeaderIncarnation, itoa(uint64(inc)))
		req.Header.Set(transfer.HeaderFileIdentity, f.Identity)
		req.Header.Set("Range", "bytes=0-9")
		change(req.Header)
		res, err := a.client.Do(req)
		must.OK(t, err)
		_ = res.Body.Close()
		return res.StatusCode
	}
	const good = "/transfer/v1/TOPIC/0/FILE"
	set := func(k, v string) func(http.Header) { return func(h http.Header) { h.Set(k, v) } }
	none := func(http.Header) {}
	eventually.Holds(t, "the source has said what its files are", func() bool {
		return get(none, good) == http.StatusPartialContent
	})
	for _, c := range []struct {
		name   string
		change func(http.Header)
		path   string
		want   int
	}{
		{"good", none, good, 206},
		{"beyond the synced end", set("Range", "bytes=0-99999999"), good, 416},
		{"two ranges", set("Range", "bytes=0-1,3-4"), good, 416},
		{"no range", set("Range", ""), good, 416},
		{"another move", set(transfer.HeaderMoveID, "1"), good, 409},
		{"another incarnation", set(transfer.HeaderIncarnation, "77"), good, 412},
		{"another file", set(transfer.HeaderFileIdentity, "x"), good, 412},
		{"no move", set(transfer.HeaderMoveID, ""), good, 400},
		{"unknown file", none, "/transfer/v1/TOPIC/0/nothing", 404},
		{"another partition", none, "/transfer/v1/TOPIC/9/FILE", 409},
		{"a way out", none, "/transfer/v1/TOPIC/0/..%2f..%2fx", 404},
	} {
		if got := get(c.change, c.path); got != c.want {
			t.Errorf("%s: HTTP %d, want %d", c.name, got, c.want)
		}
	}
	a.mu.Lock()
	a.reg = false
	a.mu.Unlock()
	if got := get(none, good); got != 503 {
		t.Errorf("not registered: HTTP %d, want 503", got)
	}
}
