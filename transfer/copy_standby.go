package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	// A standby is polled at intervals that double from minStandbyPoll to maxStandbyPoll.
	minStandbyPoll = 2 * time.Millisecond
	maxStandbyPoll = 250 * time.Millisecond
	// sourcePoll is how often a long catch-up confirms that the source is still replicating.
	sourcePoll = 2 * time.Second
	// standbyStall is how long a standby may make no progress before the attempt fails. The next attempt resumes the
	// same standby, so this only makes the stall visible.
	standbyStall = 2 * time.Minute
	// prepareCutoverTimeout bounds the source's checkpoint.
	prepareCutoverTimeout = 5 * time.Minute
)

var errStandbyNotReady = errors.New("the standby has stopped streaming")

// standby is the copier of a warm move. The phases are those of a file move: replication lag takes the place of missing
// bytes, and the driver's proof takes the place of digests. The standby outlives a failed attempt, so that replication
// continues. Only the work in flight may call it.
type standby struct {
	*inbound
	link     *link
	meter    *meter
	survivor *survivor
	files    *fileCopy // stages nothing, but fetches the manifests and records their incarnation
	store    *extension.Abilities
	tunnel   *tunnel

	spec []byte
	size cluster.Bytes
	// source is the state in the latest manifest.
	source store.Replication
	// prepared means that the standby has caught up after a PrepareCutover in this attempt.
	prepared bool
	// streaming means that the latest answer to a poll was ready. failed means that the latest poll returned an error.
	streaming, failed bool
	// counted is how many of the tunnel's bytes are included in the move's statistics.
	counted uint64
	// pause is the expected length of the coming freeze.
	pause time.Duration
}

// useStandby selects a standby as the move's copier. It reuses the standby of an earlier attempt, if there is one.
func (r *run) useStandby(ctx context.Context, m store.Manifest, size cluster.Bytes) error {
	if m.Replication == nil {
		return fmt.Errorf("source %s did not start replication", r.sourceID)
	}
	s, ok := r.copier.(*standby)
	if !ok {
		st, err := r.m.cfg.requireReplicating(r.p)
		if err = errors.Join(err, r.release()); err != nil {
			return err
		}
		if err := errors.Join(r.quarantineStaleCopy(ctx), r.checkSpaceForStandby(ctx, size)); err != nil {
			return err
		}
		r.forgetStaged()
		s = &standby{inbound: r.inbound, link: r.link, meter: r.meter, survivor: r.survivor, files: r.files, store: st}
		s.tunnel = newTunnel(ctx, r.link, r.meter)
		r.copier = s
		r.link.interrupted.Store(r.snapshot.Load().Reached) // an earlier standby has lost its streams
	}
	s.spec = m.Replication.Spec
	s.size = size
	s.prepared = false
	s.tunnel.throttle()
	return nil
}

// checkSpaceForStandby checks the free space for the part of a standby that earlier attempts have not written.
func (r *run) checkSpaceForStandby(ctx context.Context, size cluster.Bytes) error {
	copies, err := r.m.cfg.stores().CopiesOf(r.p)
	if err != nil {
		return err
	}
	for _, c := range copies {
		if c.Identity == store.Identity(r.move) {
			size -= min(size, c.Bytes)
		}
	}
	return r.m.makeRoom(ctx, r.p, size)
}

func (*standby) warm() bool { return true }

// close ends replication. The standby itself keeps running until the store promotes or stops it.
func (s *standby) close() error {
	s.tunnel.close()
	return nil
}

// applyManifest records the source's state from a manifest.
func (s *standby) applyManifest(m store.Manifest, inc cluster.Incarnation) error {
	if m.Replication == nil {
		return fmt.Errorf("source %s has stopped replicating", s.sourceID)
	}
	if known := s.files.incarnation; known != 0 && known != inc {
		s.link.interrupted.Store(true)
	}
	s.source = *m.Replication
	s.files.incarnation = inc
	return nil
}

func (s *standby) poll(ctx context.Context) (store.StandbyStatus, error) {
	status, err := s.tend(ctx)
	if errors.Is(err, extension.ErrStagedCopyExists) {
		if err := s.survivor.disposeStaged(ctx, true); err != nil {
			return status, fmt.Errorf("replace the move's copy: %w", err)
		}
		if err := s.survivor.forgetCopied(); err != nil {
			return status, err
		}
		status, err = s.tend(ctx)
	}
	if damage := s.tunnel.takeDamage(); damage != nil {
		return status, damage
	}
	if err != nil {
		return status, s.classify(ctx, err)
	}
	s.streaming, s.failed = status.Ready, false
	if status.Ready {
		return status, s.survivor.noteCopied()
	}
	return status, nil
}

// tend starts or resumes the standby.
func (s *standby) tend(ctx context.Context) (store.StandbyStatus, error) {
	ctx, cancel := s.m.cfg.Runtime.Timeout(ctx, s.m.longCall())
	defer cancel()
	from := store.Upstream{Spec: s.spec, Dial: s.tunnel.dial}
	if st := s.store.StandbyTender; st != nil {
		return st.TendStandby(ctx, s.p, s.move, from)
	}
	return s.store.Replicating.Standby(ctx, s.p, s.move, from)
}

// held reports whether the current catch-up is that of a held move. The source then does not prepare for the freeze,
// because that may checkpoint the database or disconnect third parties.
func (s *standby) held() bool { return s.snapshot.Load().Held }

// measure compares the standby with the source's manifest.
func (s *standby) measure(ctx context.Context, u manifestUpdate, inc cluster.Incarnation) (move.Measured, error) {
	if err := s.applyManifest(u.Manifest, inc); err != nil {
		return move.Measured{}, err
	}
	status, err := s.poll(ctx)
	if err != nil {
		return move.Measured{}, err
	}
	s.meter.passBytes.Store(0)
	out := move.Measured{Total: s.size, Missing: s.size}
	if status.Ready {
		out.Missing = cluster.Bytes(s.source.Position - min(s.source.Position, status.Position))
		out.Total = max(out.Total, out.Missing)
	}
	s.prepared = s.prepared && !s.held()
	if !status.Ready || !s.prepared && !s.held() || s.standbyCheck() != "" {
		out.Unconfirmed = 1
	}
	return out, nil
}

// copyPass waits for the measured position, and then has the source prepare for the freeze.
func (s *standby) copyPass(ctx context.Context) (cluster.Bytes, error) {
	if err := s.awaitCheck(ctx); err != nil {
		return 0, err
	}
	if err := s.await(ctx, s.source.Position); err != nil {
		return 0, err
	}
	if err := s.hit(faults.MoveFileStaged, 0); err != nil {
		return 0, err
	}
	if s.held() {
		return s.newBytes(), nil
	}
	if err := s.link.prepareSource(ctx); err != nil {
		return 0, err
	}
	s.prepared = true
	return s.newBytes(), nil
}

// await polls until the standby is ready and has reached a position.
func (s *standby) await(ctx context.Context, position uint64) error {
	clock := s.m.cfg.Runtime
	progressAt, checkedAt := clock.Now(), clock.Now()
	var last uint64
	receivedBefore := s.tunnel.received.Load()
	for wait := minStandbyPoll; ; wait = min(2*wait, maxStandbyPoll) {
		status, err := s.poll(ctx)
		if err != nil || status.Ready && status.Position >= position {
			return err
		}
		progress := status.Position
		if !status.Ready {
			// Keepalives are not progress.
			progress += s.tunnel.received.Load() / minPortion
		}
		if progress != last {
			last, progressAt = progress, clock.Now()
		}
		if clock.Now()-progressAt > standbyStall {
			return fmt.Errorf("the standby has made no progress for %s; see its log on %s", standbyStall, s.m.cfg.ID)
		}
		if clock.Now()-checkedAt > sourcePoll {
			if err := s.checkSource(ctx); err != nil {
				return err
			}
			checkedAt = clock.Now()
			written := s.source.Position - min(position, s.source.Position)
			if s.link.pacing.Paced() && move.Outrun(written, s.tunnel.received.Load()-receivedBefore) {
				s.link.liftPacing()
				checkedAt -= sourcePoll // the next check tells the source, whose backlog is filling up
			}
		}
		if err := sleep(ctx, clock, wait); err != nil {
			return err
		}
	}
}

// checkSource fails if the source has restarted, has stopped replicating or cannot be dialed. It also keeps the
// source's preparation from expiring.
func (s *standby) checkSource(ctx context.Context) error {
	m, err := s.files.fetchManifest(ctx, s.files.incarnation)
	if err != nil {
		return err
	}
	return errors.Join(s.applyManifest(m.Manifest, s.files.incarnation), s.tunnel.takeError())
}

// newBytes returns how many bytes were replicated since the previous call.
func (s *standby) newBytes() cluster.Bytes {
	before := s.counted
	s.counted = s.tunnel.received.Load()
	return cluster.Bytes(s.counted - before)
}

func (*standby) rehearse(context.Context) error { return nil }

// beforeFreeze confirms that the standby is streaming and lifts the rate limit, because clients are about to wait.
func (s *standby) beforeFreeze(ctx context.Context, pause time.Duration) error {
	if err := s.checkSource(ctx); err != nil {
		return err
	}
	status, err := s.poll(ctx)
	if err != nil {
		return err
	}
	if !status.Ready {
		return errStandbyNotReady
	}
	if err := s.survivor.guardStandby(); err != nil {
		return err
	}
	s.pause = pause
	s.tunnel.unthrottle()
	return nil
}

func (s *standby) applyFinal(_ context.Context, u manifestUpdate, inc cluster.Incarnation) ([]byte, error) {
	return nil, s.applyManifest(u.Manifest, inc)
}

// copyTail only returns the number of newly replicated bytes. Replication carries the tail, and prove waits for it.
func (s *standby) copyTail(context.Context) (cluster.Bytes, error) { return s.newBytes(), nil }

// prove returns once the standby durably holds the source's final position. Invariant I5.
func (s *standby) prove(ctx context.Context) (cluster.Bytes, error) {
	clock := s.m.cfg.Runtime
	limit := s.m.settings().HandoffTTL + 2*s.pause
	s.meter.keepaliveDeadline.Store(int64(clock.Now() + limit))
	defer s.meter.keepaliveDeadline.Store(0)
	ctx, cancel := clock.Timeout(ctx, limit)
	defer cancel()
	err := s.store.Replicating.ProveStandby(ctx, s.p, s.move, s.source)
	return 0, cmp.Or(s.tunnel.takeDamage(), err)
}

// install makes the proven standby the pending copy. It is not promoted until the flip has committed.
func (s *standby) install(pending store.Pending) error {
	s.tunnel.close()
	return s.store.Replicating.InstallStandby(s.p, pending)
}

// checkPoll is how often a move asks whether its standby's check has ended.
const checkPoll = 500 * time.Millisecond

// standbyCheck describes the driver's check that is still running on the standby, or returns "" if no check is running.
// The comparison before the freeze starts such checks.
func (in *inbound) standbyCheck() string {
	if st := in.abilities().StandbyChecker; st != nil {
		return st.StandbyCheck(in.p)
	}
	return ""
}

// awaitCheck keeps both sides replicating until the check that standbyCheck reports has ended. The check may take hours
// and delay replay, so it must neither count as a stall nor follow the source's preparation for the freeze.
func (s *standby) awaitCheck(ctx context.Context) error {
	clock := s.m.cfg.Runtime
	for checkedAt := clock.Now(); s.standbyCheck() != ""; {
		if _, err := s.poll(ctx); err != nil {
			return err
		}
		if clock.Now()-checkedAt > sourcePoll {
			if err := s.checkSource(ctx); err != nil {
				return err
			}
			checkedAt = clock.Now()
		}
		if err := sleep(ctx, clock, checkPoll); err != nil {
			return err
		}
	}
	return nil
}
