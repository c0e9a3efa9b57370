package dataplane

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// slowOwner is a cluster in which node b has performed a direct append from node a, and withholds its response. It has
// stored the record "first" in one partition, and refused it in the other.
type slowOwner struct {
	a, b            *testNode
	stored, refused cluster.PartitionID
	respond         func()
	// shortLeases is the number of coming lease checks at node a that find an acknowledgement late.
	shortLeases atomic.Int64
}

func newSlowOwner(t *testing.T, cfg Config) *slowOwner {
	cfg.RequestTimeout = time.Hour
	c := newCluster(t, cfg, "a", "b")
	id := c.topic("orders", "b", "b")
	performed, release := make(chan struct{}), make(chan struct{})
	s := &slowOwner{
		a: c.nodes["a"], b: c.nodes["b"], respond: sync.OnceFunc(func() { close(release) }),
		stored: cluster.PartitionID{Topic: id}, refused: cluster.PartitionID{Topic: id, Index: 1},
	}
	t.Cleanup(s.respond)
	s.a.svc.deps.LeaseTTL = func() time.Duration {
		if s.shortLeases.Add(-1) >= 0 {
			return 0
		}
		return time.Hour
	}
	var withheld atomic.Bool
	s.b.handler.Lock()
	inner := s.b.handler.Handler
	s.b.handler.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/Append") || withheld.Swap(true) {
			inner.ServeHTTP(w, r)
			return
		}
		response := httptest.NewRecorder()
		inner.ServeHTTP(response, r)
		close(performed)
		<-release
		maps.Copy(w.Header(), response.Header())
		_, _ = response.Body.WriteTo(w) // the caller may have gone
	})
	s.b.handler.Unlock()

	token := store.FreezeToken{MoveID: 1, Handoff: 1}
	c.ok(s.b.store.Freeze(t.Context(), s.refused, token))
	_, err := s.a.client.Produce(t.Context(), &nodev1.ProduceRequest{Topic: "orders", Records: []*nodev1.ProduceRecord{
		{Key: keyFor(0, 2), Value: []byte("first")}, {Key: keyFor(1, 2), Value: []byte("first")},
	}})
	c.ok(err)
	<-performed
	c.ok(s.b.store.Thaw(s.refused, token))
	return s
}

func TestSlowOwnerStoresEachRecordOnce(t *testing.T) {
	t.Parallel()
	for name, memory := range map[string]cluster.Bytes{"cached": 1 << 20, "read from disk": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := DefaultConfig()
			cfg.DispatchMemory = memory
			s := newSlowOwner(t, cfg)
			s.a.produce("orders", keyFor(0, 2), "second")
			s.a.produce("orders", keyFor(1, 2), "second")
			s.respond()
			s.a.delivers()
			s.b.holds(s.stored, "first", "second")
			s.b.holds(s.refused, "first", "second")
			if n := s.a.svc.Stats.Delivered.Load(); n != 4 {
				t.Errorf("%d records count as delivered, want 4", n)
			}
		})
	}
}

func TestI2FailedOverdueAppendIsSentAgain(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*slowOwner){
		"lost response": func(s *slowOwner) { s.b.server.CloseClientConnections() },
		"restart":       func(s *slowOwner) { s.a.shutDown(); s.a.start() },
		"I10 too late":  func(s *slowOwner) { s.shortLeases.Store(1); s.respond() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSlowOwner(t, DefaultConfig())
			fail(s)
			s.a.delivers()
			s.b.holds(s.stored, "first", "first")
			s.b.holds(s.refused, "first")
		})
	}
}

// The outcome of an overdue append must not remove the records that are queued around its own.
func TestI2OverdueChunksAreBatchedSeparately(t *testing.T) {
	x, y := new(overdueAppend), new(overdueAppend)
	queue := []*chunk{{}, {}, {overdue: x}, {overdue: x}, {overdue: y}, {}}
	for i, want := range []int{2, 2, 1, 1} {
		if got := len(cutAtOverdue(queue)); got != want {
			t.Fatalf("batch %d has %d chunks, want %d", i, got, want)
		}
		queue = queue[want:]
	}
}
