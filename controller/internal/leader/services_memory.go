package leader

import (
	"context"
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// recallInterval is how soon a controller learns the details of a service that is new or has moved.
	recallInterval = 15 * time.Second
	// recallAge is the age at which a controller fetches a service's details again.
	recallAge = 10 * time.Minute
)

// serviceMemory keeps the latest details of each service, for the time when its owner cannot be asked. Every controller
// has its own, because the leader may be on the host that fails. The zero value is ready for use.
type serviceMemory struct {
	mu    sync.Mutex
	known map[cluster.PartitionID]knownService
}

type knownService struct {
	details *planev1.Service
	at      time.Time
}

// remember records an owner's description of a service. A stopped service reports no listeners, so the last known
// listeners are preserved.
func (m *serviceMemory) remember(s *planev1.Service, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p, s := wire.PartitionFromProto(s.GetPartition()), proto.CloneOf(s)
	old := m.known[p].details
	if len(s.GetListeners()) == 0 && old.GetNodeId() == s.GetNodeId() && old.GetDirectory() == s.GetDirectory() {
		s.Address, s.Listeners = old.GetAddress(), old.GetListeners()
	}
	if m.known == nil {
		m.known = map[cluster.PartitionID]knownService{}
	}
	m.known[p] = knownService{s, now}
}

// recall returns a service's last known details if its owner did not answer, provided that the details came from the
// same owner. Otherwise recall returns s.
func (m *serviceMemory) recall(s *planev1.Service) *planev1.Service {
	m.mu.Lock()
	defer m.mu.Unlock()
	k := m.known[wire.PartitionFromProto(s.GetPartition())]
	if s.GetProblem() != ownerSilent || k.details.GetNodeId() != s.GetNodeId() {
		return s
	}
	last := proto.CloneOf(k.details)
	last.Problem, last.LastKnownAt = ownerSilent+", so these are the last known details", timestamppb.New(k.at)
	return last
}

// due returns the assignments of each store's topic whose details are missing or old. It forgets deleted topics.
func (m *serviceMemory) due(r fsm.Reader, now time.Time) map[cluster.TopicID][]*planev1.Assignment {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.known, func(p cluster.PartitionID, _ knownService) bool {
		_, exists := r.Topic(p.Topic)
		return !exists
	})
	due := map[cluster.TopicID][]*planev1.Assignment{}
	for _, t := range r.Topics() {
		if t.Store == "" {
			continue
		}
		for _, a := range r.TopicAssignments(t.ID) {
			k := m.known[a.Partition]
			if a.Opened && (k.details.GetNodeId() != string(a.Owner) || now.Sub(k.at) > recallAge) {
				due[t.ID] = append(due[t.ID], report.Assignment(a, t.Name))
			}
		}
	}
	return due
}

// rememberServices keeps the memory of services current until ctx ends.
func (c *core) rememberServices(ctx context.Context) {
	for backoff.Sleep(ctx, recallInterval) {
		var due map[cluster.TopicID][]*planev1.Assignment
		c.machine.Read(func(r fsm.Reader) { due = c.services.due(r, c.now()) })
		for id, assignments := range due {
			var t cluster.Topic
			c.machine.Read(func(r fsm.Reader) { t, _ = r.Topic(id) })
			if t.Store != "" && ctx.Err() == nil {
				c.describeServices(ctx, t.Store, assignments)
			}
		}
	}
}
