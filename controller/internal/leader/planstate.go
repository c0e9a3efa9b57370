package leader

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/planner"
)

// planState holds the result of the last planning round and its unanswered proposals. It is safe for concurrent use.
type planState struct {
	mu       sync.Mutex
	term     uint64
	last     snapshot.Plan
	proposed map[cluster.PartitionID]*planner.Move
	changed  []cluster.PartitionID // partitions whose proposal began or ended since takeChanged
	retryAt  time.Time             // when planning resumes after a failed proposal
}

// beginTerm resets the state if term is new.
func (p *planState) beginTerm(term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if term <= p.term {
		return
	}
	p.term = term
	p.last = snapshot.Plan{}
	p.proposed = map[cluster.PartitionID]*planner.Move{}
	p.changed = nil
	p.retryAt = time.Time{}
}

func (p *planState) setResult(plan snapshot.Plan) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = plan
}

func (p *planState) result() snapshot.Plan {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last
}

// proposal returns the unanswered proposal for a partition, or nil.
func (p *planState) proposal(id cluster.PartitionID) *planner.Move {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.proposed[id]
}

// proposals returns the unanswered proposals, in no order.
func (p *planState) proposals() []*planner.Move {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Values(p.proposed))
}

// freeSlots returns how many more proposals may start.
func (p *planState) freeSlots() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(0, maxProposals-len(p.proposed))
}

func (p *planState) beginProposal(m *planner.Move) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.proposed[m.Partition] = m
	p.changed = append(p.changed, m.Partition)
}

// endProposal forgets a finished proposal, so that the next round reads the partition from the state instead of
// guessing the outcome (invariant I8). An error also schedules a retry.
func (p *planState) endProposal(m *planner.Move, err error, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.proposed[m.Partition] == m {
		delete(p.proposed, m.Partition)
		p.changed = append(p.changed, m.Partition)
	}
	if err != nil {
		p.retryAt = now.Add(retryAfter)
	}
}

func (p *planState) takeChanged() []cluster.PartitionID {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed := p.changed
	p.changed = nil
	return changed
}

func (p *planState) backoffUntil() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.retryAt
}
