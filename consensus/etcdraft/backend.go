package etcdraft

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/backend"
)

// inboxSize bounds the calls queued for the loop. Senders block when it is full.
const inboxSize = 4096

// Backend implements consensus.Backend by giving a Driver the goroutines, the clock and the network that the Driver
// lacks. Node.Start makes it, and the controller calls it from any goroutine.
type Backend struct {
	backend.Life
	cfg       Config
	log       *zap.Logger
	self      consensus.ID
	node      *Node
	driver    *Driver
	sm        consensus.StateMachine
	transport *transport

	inbox   chan func()
	appends chan []*raftpb.Message
	applies chan []applyJob
	// flush asks for a flush of the state machine.
	flush     chan struct{}
	proposals *backend.Proposals[ProposalID]
	questions backend.Questions[readIndexResult]
	// nonce distinguishes this process's proposals from those made before a restart.
	nonce uint64

	// loop is owned by the loop goroutine.
	loop struct {
		ticks     uint64
		lastHeard map[uint64]uint64
		following map[uint64]followerActivity // only on the leader
		readIndex *readIndexRequest           // the read in flight, or nil
		leaderID  uint64
		removal   *removal
		// ledAt is the last tick at which this member led. stalled is the last state that was logged.
		ledAt   uint64
		stalled bool
		// rolledBack is set once this member's directory is found to be rolled back. The member stops at tick stopAt,
		// so that the leader has time to learn why.
		rolledBack error
		stopAt     uint64
		// outdated holds the members that reported a rolled-back directory.
		outdated map[uint64]bool
		// seq is the last proposal's number.
		seq uint64
		// appends and applies queue work until the workers are free. Raft bounds them by its limits on uncommitted
		// bytes, in-flight messages and unapplied bytes. due is set if appends must be written now. term and vote are
		// the latest hard state that was queued.
		appends    []*raftpb.Message
		applies    []applyJob
		due        bool
		term, vote uint64
		// appending counts appends with entries that are not synced yet.
		appending int
	}
	// status is the last published status.
	status struct {
		sync.Mutex
		last    consensus.Status
		members *membership
		// changed is closed at the next change of leader, term or membership, and grown when the applied index
		// advances. over is closed while this member does not lead.
		changed, grown, over chan struct{}
	}
}

type applyJob struct {
	entries *raftpb.Message
	// restore, when set, replaces the state; done gets the result.
	restore *raftpb.SnapshotMetadata
	done    chan error
}

var _ consensus.Backend = (*Backend)(nil)

func startBackend(n *Node, d *Driver) *Backend {
	b := &Backend{
		Life: backend.NewLife(), cfg: n.cfg, log: n.log, self: d.id, node: n, driver: d, sm: d.sm,
		transport: n.transport, inbox: make(chan func(), inboxSize),
		appends:   make(chan []*raftpb.Message),
		applies:   make(chan []applyJob),
		flush:     make(chan struct{}),
		proposals: backend.NewProposals[ProposalID]().WithLimit(n.cfg.MaxProposals),
		questions: backend.NewQuestions[readIndexResult](), nonce: rand.Uint64(),
	}
	b.loop.lastHeard, b.loop.following = map[uint64]uint64{}, map[uint64]followerActivity{}
	b.loop.outdated = map[uint64]bool{}
	b.loop.seq = rand.Uint64() >> 1
	b.status.changed, b.status.grown, b.status.over = make(chan struct{}), make(chan struct{}), make(chan struct{})
	close(b.status.over)
	b.status.last = b.snapshotStatus()
	b.transport.attach(b)
	b.Run(b.log, func() error {
		b.transport.close()
		return errors.Join(b.driver.log.Close(), b.node.dir.lock.Close())
	}, b.runLoop, b.runAppends, b.runApplies, b.runFlushes, b.runReads, b.runAnnouncements)
	return b
}

// ClusterID returns the cluster's ID.
func (b *Backend) ClusterID() string { return b.driver.members.Load().clusterID }

// post queues fn to run in the loop. After an error fn never runs. Even after success it may not run, if the backend
// stops.
func (b *Backend) post(ctx context.Context, fn func()) error {
	select {
	case <-b.Stopping.Done():
		return b.StopError()
	default:
	}
	select {
	case b.inbox <- fn:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-b.Stopping.Done():
		return b.StopError()
	}
}

// ask runs fn in the loop with a new proposal, which fn must submit or settle, and waits for the result.
func (b *Backend) ask(ctx context.Context, fn func(*proposal)) error {
	_, _, err := b.proposals.Await(ctx, &b.Life, func(p *proposal) error { return b.post(ctx, func() { fn(p) }) })
	return err
}

// runLoop owns the raft state: everything that touches it runs here.
func (b *Backend) runLoop() error {
	defer close(b.appends)
	defer close(b.applies)
	ticker := time.NewTicker(b.cfg.TickInterval)
	defer ticker.Stop()
	ms := b.driver.members.Load()
	if len(ms.conf().GetVoters()) == 1 && ms.isVoter(b.self) && !b.transport.displaced.Load() {
		// A sole voter need not wait for an election timeout.
		_ = b.driver.Campaign()
	}
	b.process()
	for {
		// A nil channel disables its select case.
		var appends chan<- []*raftpb.Message
		var applies chan<- []applyJob
		if b.loop.due {
			appends = b.appends
		}
		if len(b.loop.applies) > 0 {
			applies = b.applies
		}
		select {
		case <-b.Stopping.Done():
			return nil
		case appends <- b.loop.appends:
			b.loop.appends, b.loop.due = nil, false
		case applies <- b.loop.applies:
			b.loop.applies = nil
		case fn := <-b.inbox:
			fn()
			for range len(b.inbox) { // batch the queued calls into one Ready
				(<-b.inbox)()
			}
		case p := <-b.offered():
			b.propose(p)
		case <-ticker.C:
			b.tick()
		}
		b.process()
	}
}

func (b *Backend) tick() {
	b.loop.ticks++
	if b.loop.rolledBack != nil {
		if b.loop.ticks >= b.loop.stopAt {
			b.End(b.loop.rolledBack)
		}
		return
	}
	// A displaced process ticks only until it has lost its leader, because a sole voter would elect itself.
	if (b.loop.leaderID != 0 || !b.transport.displaced.Load()) && b.driver.Tick() {
		b.transport.ping()
	}
	b.tickFollowing()
	b.tickRemoval()
	b.loop.due = len(b.loop.appends) > 0
	b.publish(true)
	b.tickStalled()
}

// tickStalled logs stalls, and fails the proposals of a stalled former leader, which cannot learn their outcome. It
// waits for an election timeout, so that a controller that has forwarded a request repeats it at the new leader first.
func (b *Backend) tickStalled() {
	stalled := b.driver.stalled()
	if b.driver.leads() {
		b.loop.ledAt = b.loop.ticks
	} else if stalled && b.loop.ticks-b.loop.ledAt >= uint64(b.cfg.ElectionTicks) {
		b.proposals.Fail(consensus.ErrOutcomeUnknown, nil)
	}
	// If the log file is on the hung disk, these calls block the loop. The heartbeats then stop, and the other members
	// hold an ordinary election.
	if stalled && !b.loop.stalled {
		b.log.Warn("this member has stopped writing or applying the log; it leads only if no other member can")
	} else if !stalled && b.loop.stalled {
		b.log.Info("this member writes and applies the log again")
	}
	b.loop.stalled = stalled
}

// process dispatches all of raft's pending work.
func (b *Backend) process() {
	for {
		w, ok := b.driver.Ready()
		if !ok {
			break
		}
		b.transport.publishLogEnd(b.driver)
		b.transport.send(w.Messages)
		if w.Append != nil {
			b.append(w.Append)
		}
		if w.Apply != nil {
			b.loop.applies = append(b.loop.applies, applyJob{entries: w.Apply})
		}
		for _, rs := range w.Reads {
			b.readConfirmed(rs)
		}
		if w.Soft != nil {
			b.leaderChanged(w.Soft.Lead)
		}
	}
	b.publish(false)
}

// append queues m for the log worker. A message that only advances the commit index is deferred until the next write or
// tick. That is safe because recovery treats applied entries as committed, and it avoids waking the worker, the loop
// and the leader for each commit.
func (b *Backend) append(m *raftpb.Message) {
	b.loop.appends = append(b.loop.appends, m)
	if b.onlyCommits(m) {
		return
	}
	if m.Commit != nil {
		b.loop.term, b.loop.vote = m.GetTerm(), m.GetVote()
	}
	b.loop.due = true
	b.loop.appending += withEntries(m)
}

// onlyCommits reports whether m writes only a commit index and delays only acknowledgements.
func (b *Backend) onlyCommits(m *raftpb.Message) bool {
	if len(m.GetEntries()) > 0 || m.GetSnapshot() != nil || m.Commit == nil ||
		m.GetTerm() != b.loop.term || m.GetVote() != b.loop.vote {
		return false
	}
	return !slices.ContainsFunc(m.GetResponses(), func(r *raftpb.Message) bool {
		return r.GetType() != raftpb.MsgStorageAppendResp && (r.GetType() != raftpb.MsgAppResp || r.GetReject())
	})
}

func (b *Backend) leaderChanged(lead uint64) {
	if lead == b.loop.leaderID {
		return
	}
	b.log.Info("leader changed", zap.Uint64("from", b.loop.leaderID), zap.Uint64("to", lead),
		zap.Uint64("term", b.driver.Status().GetTerm()))
	b.loop.leaderID = lead
	clear(b.loop.lastHeard)
	clear(b.loop.following)
	for id := range b.driver.members.Load().members {
		// A new leader gives every member a full election timeout before treating it as inactive.
		b.loop.lastHeard[uint64(id)] = b.loop.ticks
		b.loop.following[uint64(id)] = followerActivity{answered: b.loop.ticks, moved: b.loop.ticks}
	}
	if r := b.loop.readIndex; r != nil {
		r.key = nil // resend to the new leader
	}
	b.sendReadIndex()
}

// received is called by the transport with a peer's validated messages.
func (b *Backend) received(ctx context.Context, from consensus.ID, ms []*raftpb.Message) error {
	return b.post(ctx, func() {
		b.loop.lastHeard[uint64(from)] = b.loop.ticks
		delete(b.loop.outdated, uint64(from))
		for _, m := range ms {
			if b.checkRollback(m) {
				return
			}
			b.answered(m)
			if err := b.driver.Step(m); err != nil {
				b.log.Warn("raft message ignored", zap.Uint64("from", uint64(from)), zap.Error(err))
			}
		}
	})
}

// runAppends is the log worker. It writes everything queued since the last sync as one batch.
func (b *Backend) runAppends() error {
	for batch := range b.appends {
		if err := b.write(func() error { return b.driver.Persist(batch, b.restoreByApplier) }); err != nil {
			return err
		}
		if err := b.post(b.Stopping, func() {
			b.loop.appending -= withEntries(batch...)
			b.transport.send(b.driver.Persisted(batch))
		}); err != nil {
			return err
		}
		if err := b.write(b.maybeCompact); err != nil {
			return err
		}
	}
	return nil
}

// withEntries counts the messages that have entries.
func withEntries(ms ...*raftpb.Message) (n int) {
	for _, m := range ms {
		if len(m.GetEntries()) > 0 {
			n++
		}
	}
	return n
}

func (b *Backend) restoreByApplier(meta *raftpb.SnapshotMetadata) error {
	job := applyJob{restore: meta, done: make(chan error, 1)}
	if err := b.post(b.Stopping, func() { b.loop.applies = append(b.loop.applies, job) }); err != nil {
		return err
	}
	select {
	case err := <-job.done:
		return err
	case <-b.Stopping.Done():
		return consensus.ErrStopped
	}
}

// runApplies is the apply worker: the only goroutine that changes the state machine.
func (b *Backend) runApplies() error {
	for jobs := range b.applies {
		var ms []*raftpb.Message
		for _, j := range jobs {
			if j.entries != nil {
				ms = append(ms, j.entries)
				continue
			}
			if err := b.applyEntries(ms); err != nil {
				return err
			}
			ms = nil
			err := b.driver.Restore(j.restore)
			j.done <- err
			if err != nil {
				return err
			}
			b.restored(j.restore.GetIndex())
		}
		if err := b.applyEntries(ms); err != nil {
			return err
		}
	}
	return nil
}

// applyEntries applies ms and completes their proposals.
func (b *Backend) applyEntries(ms []*raftpb.Message) error {
	if len(ms) == 0 {
		return nil
	}
	a, err := b.driver.Apply(ms)
	if err != nil {
		return err
	}
	for _, e := range a.Entries {
		b.proposals.Applied(e.ID, e.Term, e.Index, e.Result, e.Err)
	}
	if len(a.changes) > 0 {
		b.transport.membersChanged(b.driver.members.Load())
	}
	return b.post(b.Stopping, func() {
		b.driver.Applied(a)
		b.moreApplied()
		if len(a.changes) > 0 {
			b.checkOwnRemoval()
		}
	})
}

// restored handles an installed snapshot. Pending proposals may or may not be included in it, so their outcome is
// unknown.
func (b *Backend) restored(index uint64) {
	b.proposals.Fail(consensus.ErrOutcomeUnknown, nil)
	b.transport.membersChanged(b.driver.members.Load())
	b.log.Info("state restored from a snapshot", zap.Uint64("index", index))
	_ = b.post(b.Stopping, b.moreApplied)
}

// maybeCompact keeps the log short. It runs on the log worker, which alone writes the log.
func (b *Backend) maybeCompact() error {
	first, err := b.driver.log.FirstIndex()
	if err != nil {
		return err
	}
	applied, trail := b.sm.AppliedIndex(), b.cfg.TrailEntries
	if applied < first+b.cfg.SnapshotEntries+trail {
		return nil
	}
	durable := b.sm.DurableIndex()
	if durable < first+b.cfg.SnapshotEntries {
		select {
		case b.flush <- struct{}{}:
		default: // a flush is in progress
		}
	}
	// Never compact entries that the state machine could lose in a crash.
	at := min(durable, applied, b.driver.raftApplied.Load())
	if at <= first+trail {
		return nil
	}
	at -= trail
	term, err := b.driver.log.Term(at)
	if err != nil {
		return err
	}
	return b.driver.log.Compact(&raftpb.SnapshotMetadata{
		Index: new(at), Term: new(term), ConfState: b.driver.members.Load().conf(),
	})
}

// runFlushes flushes the state machine in the background when compaction needs it. The compaction itself happens after
// a later append.
func (b *Backend) runFlushes() error {
	for {
		select {
		case <-b.Stopping.Done():
			return nil
		case <-b.flush:
			if err := b.sm.Flush(); err != nil {
				return err
			}
		}
	}
}
