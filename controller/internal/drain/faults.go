package drain

import (
	"cmp"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// longSilence is how long a node must send no heartbeat before waiting work names the node. A restart takes less.
const longSilence = 15 * time.Second

// FaultKind classifies a Fault.
type FaultKind int

// The values of FaultKind.
const (
	// Down means that the node is dead, or has been silent for longSilence.
	Down FaultKind = iota + 1
	// Unhealthy means that the node reports Problem, about itself or about the partition.
	Unhealthy
	// DriverDown means that the node's configuration has Store, but that the store's driver does not work.
	DriverDown
	// Unreachable means that the leader or most agents cannot connect to the node.
	Unreachable
	// LinkDown means that the node From gets no answers from the node.
	LinkDown
	// SendsNothing means that none of several healthy destinations receives data from the node.
	SendsNothing
)

// Fault is the host or link that some work waits for. A Fault only explains a wait: no decision depends on it.
type Fault struct {
	Kind    FaultKind
	Node    cluster.Node
	From    cluster.NodeID
	Store   string
	Problem *planev1.HealthProblem
}

// expires reports whether a timeout ends a move's wait for the fault: a silent node is declared dead, and a freeze or a
// store's command times out.
func (f Fault) expires() bool { return f.Kind == Down || f.Problem.GetPartition() != nil }

// ReceiverFault returns what keeps a node from receiving the partitions of a store, or nil.
func ReceiverFault(c *snapshot.Cluster, n cluster.Node, store string) *Fault {
	if isDown(c, n.ID) {
		return &Fault{Kind: Down, Node: n}
	}
	return cmp.Or(HostFault(c, n, store), nodeProblem(c, n, health.DiskFull, health.DiskError), unreachable(c, n))
}

// HostFault returns what keeps a node from working on the partitions of a store, apart from the network, or nil.
func HostFault(c *snapshot.Cluster, n cluster.Node, store string) *Fault {
	session := c.Live.Sessions[n.ID]
	silent := !session.LastSeen.IsZero() && c.Live.Silent(n.ID) && c.Live.Now.Sub(session.LastSeen) >= longSilence
	if n.Status == cluster.NodeDead || silent {
		return &Fault{Kind: Down, Node: n}
	}
	if problem := session.DiskFailure(); problem != nil {
		return &Fault{Kind: Unhealthy, Node: n, Problem: problem}
	}
	if _, offered := n.Keeps(store); !offered && HasStore(c, n, store) && len(session.MissingStores()) == 0 {
		return &Fault{Kind: DriverDown, Node: n, Store: store}
	}
	return nil
}

// HasStore reports whether a node's configuration has a store. A node offers a store only while the driver works, but
// always reports the store's disk.
func HasStore(c *snapshot.Cluster, n cluster.Node, store string) bool {
	_, offered := n.Keeps(store)
	return offered || slices.ContainsFunc(c.Live.Sessions[n.ID].Report.GetDisks(), func(d *planev1.Disk) bool {
		return slices.Contains(d.GetStores(), store)
	})
}

func nodeProblem(c *snapshot.Cluster, n cluster.Node, causes ...health.Cause) *Fault {
	if problem := c.Live.Sessions[n.ID].Problem(causes...); problem != nil {
		return &Fault{Kind: Unhealthy, Node: n, Problem: problem}
	}
	return nil
}

func partitionProblem(c *snapshot.Cluster, n cluster.Node, p cluster.PartitionID, causes ...health.Cause) *Fault {
	for _, problem := range c.Live.Sessions[n.ID].Report.GetHealth().GetProblems() {
		if problem.GetPartition() != nil && wire.PartitionFromProto(problem.GetPartition()) == p &&
			slices.Contains(causes, health.Cause(problem.GetCause())) {
			return &Fault{Kind: Unhealthy, Node: n, Problem: problem}
		}
	}
	return nil
}

func unreachable(c *snapshot.Cluster, n cluster.Node) *Fault {
	if c.Live.Contacts[liveness.Agent(n)].Lost() || c.Live.Isolated(n) {
		return &Fault{Kind: Unreachable, Node: n}
	}
	return nil
}

func linkFault(c *snapshot.Cluster, from, to cluster.Node) *Fault {
	lost := func(p *planev1.LostPeer) bool { return p.GetAddress() == to.Address }
	if slices.ContainsFunc(c.Live.Sessions[from.ID].Report.GetLostPeers(), lost) {
		return &Fault{Kind: LinkDown, Node: to, From: from.ID}
	}
	return nil
}

// networkFault returns what is known against the calls from one node to another, or nil.
func networkFault(c *snapshot.Cluster, from, to cluster.Node) *Fault {
	if isDown(c, from.ID) || isDown(c, to.ID) {
		return nil // calls to a stopped agent fail too
	}
	return cmp.Or(unreachable(c, to), unreachable(c, from), linkFault(c, from, to), linkFault(c, to, from))
}

// ownerFault returns what keeps a partition's owner from serving the partition, or nil.
func ownerFault(c *snapshot.Cluster, owner cluster.Node, p cluster.PartitionID) *Fault {
	return cmp.Or(HostFault(c, owner, c.Topics[p.Topic].Store),
		partitionProblem(c, owner, p, health.PartitionCauses...), nodeProblem(c, owner, health.DiskFull))
}

// moveFault returns the fault that a move waits for, or nil. A move that is copying waits for nothing, even if one of
// its nodes has a fault.
func moveFault(c *snapshot.Cluster, a cluster.Assignment) *Fault {
	source, _ := c.Node(a.Owner)
	target, _ := c.Node(a.Target)
	session, store := c.Live.Sessions[a.Target], c.Topics[a.Partition.Topic].Store
	p, _ := session.Progress(a)
	idle := receivesNothing(c, a)
	copying := p.Phase == cluster.PhaseCatchingUp && p.Done > 0 && p.Done < p.Total && !idle && !isDown(c, a.Target)
	if copying || session.Ready(a) || AwaitsDestination(c, a) ||
		source.Status == cluster.NodeDead || target.Status == cluster.NodeDead { // a death has its own blocker
		return nil
	}
	f := cmp.Or(HostFault(c, source, store), HostFault(c, target, store))
	if f == nil && idle {
		f = networkFault(c, target, source)
	}
	if f == nil && (p.Phase == cluster.PhaseFrozen || p.Phase == cluster.PhaseFlipping) {
		f = partitionProblem(c, source, a.Partition, health.Frozen, health.CommandHung)
	}
	return f
}

// Idle reports whether a move has been standing still for long enough to report that. A quiet move of a service keeps
// its slot for minutes, but is reported once it has received no data for HeadwayWindow.
func Idle(c *snapshot.Cluster, a cluster.Assignment) bool {
	stall, _ := c.Live.Sessions[a.Target].Stall(a)
	return stall.Idle || c.Live.NotAdvancing(a)
}

// receivesNothing reports whether a move keeps trying to copy, without success.
func receivesNothing(c *snapshot.Cluster, a cluster.Assignment) bool {
	session := c.Live.Sessions[a.Target]
	p, _ := session.Progress(a)
	return p.Phase != cluster.PhaseBlocked && (Idle(c, a) || session.Failing(a) || session.StalledFor(a) > 0)
}

// blameSources attributes the stuck moves without a known fault to their source, if the source has several destinations
// and none receives data. advancing has the sources of all other moves.
func blameSources(c *snapshot.Cluster, stuck []Blocker, advancing map[cluster.NodeID]bool) {
	unexplained := map[cluster.NodeID][]*Blocker{}
	for i, b := range stuck {
		if b.Fault == nil && receivesNothing(c, *b.Move) && !isDown(c, b.Move.Owner) && !isDown(c, b.Move.Target) {
			unexplained[b.Move.Owner] = append(unexplained[b.Move.Owner], &stuck[i])
		}
	}
	for id, moves := range unexplained {
		elsewhere := func(b *Blocker) bool { return b.Move.Target != moves[0].Move.Target }
		if advancing[id] || !slices.ContainsFunc(moves, elsewhere) {
			continue
		}
		source, _ := c.Node(id)
		for _, b := range moves {
			b.Fault = &Fault{Kind: SendsNothing, Node: source}
		}
	}
}
