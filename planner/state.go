package planner

// state holds one plan while it is computed. A Board keeps it afterwards as its cached plan, and reset reuses its
// arrays. Placing a new topic uses a temporary state.
//
// The embedded parts are shared by all phases. Each named part belongs to one phase, which later phases may read.
type state struct {
	*facts
	lim Limits

	topology
	partitionClasses
	layout

	shares     shares
	choice     chooser
	spread     topicSpread
	byBytes    byteBalance
	separation separationResult
	newTopic   newTopicHints
}

// topology classifies the nodes. indexNodes builds it, and it is constant while a plan is computed. Placing a new topic
// narrows receivers and totalWeight to the nodes with free space.
type topology struct {
	// Indexed by node.
	isReceiver []bool
	kindAt     []kind // the kind of a stable partition on the node, before pins and cooldowns apply
	zone       []int32
	weight     []int64
	margin     []int64 // see Limits.margin
	otherPools []int64 // moves to the node in other pools; for a new topic with constraints, also their partitions
	avoided    []bool  // the receiver's disk is slow, and others can receive instead

	receivers []int32
	// The sum, minimum and maximum of the receivers' weights.
	totalWeight, minWeight, maxWeight int64

	zoneNames []string // sorted; indexed by zone
	multiZone bool     // the receivers span more than one zone
}

// partitionClasses classifies the partitions as they were before planning. indexPartitions builds it, and it is
// constant while a plan is computed. In a cached plan, Board.trackAssignment updates kinds and unsettled as moves start
// and end.
type partitionClasses struct {
	// Indexed by partition.
	kinds     []kind
	unsettled []bool // the move has lost its target, and must be retargeted or cancelled

	// Indexed by node.
	homes   []int32 // partitions that balancing may move
	anchors []int32 // counted partitions that balancing can never move
	start   totals  // the node totals that rewind restores; set by planAroundGivenMoves

	total    int   // partitions that count toward the shares
	smallest int64 // bytes of the smallest partition of kind leaving, home or resting
	stranded bool  // some partition may have to leave its owner but be unable to move
}

// totals are indexed by node.
type totals struct {
	count []int32 // partitions that count toward the node's share
	free  []int64 // bytes that the node can still receive below the high mark; may be negative
	load  []int64 // size of the counted partitions
}

// layout is the placement being planned. indexPartitions starts it from the current placement, every phase modifies
// it, and admission reads the result.
type layout struct {
	totals // including planned moves

	// Indexed by partition.
	pos  []int32 // where the partition is or will be; none for a leaving partition that is not placed yet
	dest []int32 // planned destination, or none

	leaving        int  // leaving partitions that are not placed yet
	unsettledHomes int  // unsettled home partitions that are not placed yet
	spaceLimited   bool // free space ruled out some destination, so a change of disk usage invalidates the plan
}

// shares records how many partitions each node should hold. A share is the node's weighted quota rounded down, plus one
// if the node gets a ceil slot. computeShares sets it at the start of each round, and place counts it down. openAll and
// allotNewPartitions set it when balancing by bytes and when placing a new topic.
type shares struct {
	// Indexed by node.
	low        []int32 // the share rounded down; none for a node that sheds or is not a receiver
	floor      []int32 // like low, but also set for a node that sheds
	mayRoundUp []bool  // the node's share may be rounded up
	limit      []int32 // upper bound imposed by free space; carried over from round to round
	keep       []int32 // for a node above its floor: its final share
	excess     []int32 // partitions that the node must still shed

	ceilSlots int // how many more nodes may have their share rounded up
	surplus   int // sum of excess
}

// chooser is the scratch state of the search for destinations. It has no meaning once the plan is computed.
type chooser struct {
	open     []int32 // a superset of the receivers below their share; scan prunes it
	cursor   int     // start of the next window in open
	tooLarge int64   // smallest size known to fit on no open receiver
	related  []int32 // partitions related to the one being placed; set by loadRelated
	// paired counts the partitions found on the same node as a related one in this round. If the first besideRelated
	// stage finds none, the second is skipped.
	paired int
}

// topicSpread counts the partitions of one topic. It is valid between enter and leave.
type topicSpread struct {
	byNode, byZone []int32
}

// byteBalance is set by openAll and balanceByBytes, and used only with Limits.ByBytes.
type byteBalance struct {
	totalMass int64   // mass of the receivers' partitions plus that of the leaving ones
	share     []int64 // the mass that each node should hold
	uneven    bool    // some receiver remains far from its share
}

// separationResult is the output of separate, which admission reports to the caller.
type separationResult struct {
	purposes    map[int32]purpose // why separation moves a partition, by partition index
	separable   []PartitionID     // see Result.Separable
	unseparated bool              // some pair still shares a node or zone
}

// newTopicHints are additional preferences for placing a new topic. They are empty in any other plan.
type newTopicHints struct {
	parents []peer // where the parent of the follower partition being placed is
}

func newState(f *facts, lim Limits) *state {
	s := &state{}
	s.reset(f, lim)
	return s
}

// reset starts a new plan for f, reusing the arrays of the previous plan.
func (s *state) reset(f *facts, lim Limits) {
	f.link()
	s.facts, s.lim = f, lim
	s.indexNodes()
	s.shares.reset(len(f.nodes))
	s.spread.reset(len(f.nodes), len(s.zoneNames))
	s.choice.restart()
	s.separation = separationResult{}
	s.spaceLimited = false
	s.indexPartitions()
	s.avoidSlowDisks()
	// Pools of one partition would otherwise all choose the same destination.
	s.otherPools = zeroed(s.otherPools, len(f.nodes))
	for n := 0; n < len(f.nodes) && len(f.elsewhere.nodes) > 0; n++ {
		if u := f.elsewhere.nodes[f.nodes[n].ID]; u != nil {
			s.otherPools[n] = int64(u.dst)
		}
	}
}

func (sh *shares) reset(nodes int) {
	sh.low, sh.floor, sh.mayRoundUp = zeroed(sh.low, nodes), zeroed(sh.floor, nodes), zeroed(sh.mayRoundUp, nodes)
	sh.limit, sh.keep, sh.excess = zeroed(sh.limit, nodes), zeroed(sh.keep, nodes), zeroed(sh.excess, nodes)
}

func (sp *topicSpread) reset(nodes, zones int) {
	sp.byNode, sp.byZone = zeroed(sp.byNode, nodes), zeroed(sp.byZone, zones)
}

// restart discards what earlier searches have learned.
func (c *chooser) restart() { c.tooLarge, c.cursor = unlimited, 0 }

// resized returns a slice of length n with arbitrary contents, reusing old if it is large enough.
func resized[T any](old []T, n int) []T {
	if cap(old) < n {
		return make([]T, n, n+n/8)
	}
	return old[:n]
}

// zeroed is like resized, but clears the slice.
func zeroed[T any](old []T, n int) []T {
	old = resized(old, n)
	clear(old)
	return old
}
