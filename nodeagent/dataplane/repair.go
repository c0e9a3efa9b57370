package dataplane

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// repairableLog is the optional part of Log that deals with damage.
type repairableLog interface {
	Damage() []partitionlog.Damage
	Lineage() []string
}

var _ repairableLog = (*partitionlog.Log)(nil)

func damageOf(l Log) []partitionlog.Damage {
	if l, ok := l.(repairableLog); ok {
		return l.Damage()
	}
	return nil
}

// ownPartition resolves a partition that this agent owns. For any other it redirects to the owner.
func (s *Service) ownPartition(ctx context.Context, name string, index uint32) (cluster.PartitionID, error) {
	_, p, err := s.findPartition(ctx, name, index)
	if err != nil {
		return p, err
	}
	route, err := s.liveRoute(p)
	switch {
	case err != nil:
		return p, err
	case route.Owner != s.deps.Self:
		e := cluster.Errorf(cluster.ReasonNotOwner, "%s is on %s: send the request to %s",
			s.router.nameOf(p), route.Owner, route.Address)
		e.Owner, e.OwnerAddress, e.Epoch = route.Owner, route.Address, route.Epoch
		return p, e
	case s.deps.Store == nil:
		return p, cluster.Errorf(cluster.ReasonBlocked, "this agent's store cannot verify or repair partitions")
	}
	return p, nil
}

// explainStoreError turns a failed verification or repair into an error for the operator.
func (s *Service) explainStoreError(p cluster.PartitionID, err error) error {
	name := s.router.nameOf(p)
	switch cluster.ReasonOf(err) {
	case cluster.ReasonNotOwner:
		// Not retryable: the client would end with another agent's redirect instead of this error.
		return cluster.Errorf(cluster.ReasonBlocked,
			"%s is not open on %s; %q shows the cause", name, s.deps.Self, cmdline.Status)
	case cluster.ReasonBlocked:
		if cluster.AsError(err).Remedy.Action == cluster.CancelMove {
			return cluster.Errorf(cluster.ReasonBlocked, "%v; cancel it with %q and try again; the destination keeps "+
				"its copy for as long as this node lacks any of that copy's records",
				err, cmdline.MoveCancel.With(name))
		}
	case 0:
		return cluster.Errorf(cluster.ReasonBlocked, "%s on %s: %v", name, s.deps.Self, err)
	}
	return err
}

// vanished reports whether all files of a partition that this node has served are gone.
func (s *Service) vanished(ctx context.Context, p cluster.PartitionID) (partitionlog.Damage, bool) {
	_, missing := s.deps.Store.Missing(p)
	if !missing || s.deps.ConfirmOpened == nil || !s.deps.ConfirmOpened(ctx, p) {
		return partitionlog.Damage{}, false
	}
	return s.deps.Store.Missing(p) // it may have been created meanwhile
}

// VerifyPartition verifies the next part of a partition.
func (h logHandler) VerifyPartition(
	ctx context.Context, req *nodev1.VerifyPartitionRequest,
) (*nodev1.VerifyPartitionResponse, error) {
	s := h.s
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	p, err := s.ownPartition(ctx, req.GetTopic(), req.GetPartition())
	if err != nil {
		return nil, err
	}
	v, err := s.deps.Store.Verify(ctx, p, cluster.Offset(req.GetOffset()))
	if d, ok := s.vanished(ctx, p); ok {
		v.Damage, err = []partitionlog.Damage{d}, nil
	}
	if err != nil {
		return nil, s.explainStoreError(p, err)
	}
	l, _ := s.deps.Logs(p) // a log that is not open has no placeholders to report
	return &nodev1.VerifyPartitionResponse{
		Node: string(s.deps.Self), Records: v.Records, Bytes: uint64(v.Bytes), TotalBytes: uint64(v.TotalBytes),
		Damage: fileDamageToWire(p, v.Damage), Lost: lossOf(p, l, v.Lost), NextOffset: uint64(v.Next),
	}, nil
}

func fileDamageToWire(p cluster.PartitionID, damage []partitionlog.Damage) []*nodev1.FileDamage {
	var out []*nodev1.FileDamage
	for _, d := range damage {
		out = append(out, &nodev1.FileDamage{
			File: d.File, Position: uint64(d.Position), Cause: d.Cause, Records: damageToWire(p, d),
		})
	}
	return out
}

// RepairPartition repairs the known damage of a partition.
func (h logHandler) RepairPartition(
	ctx context.Context, req *nodev1.RepairPartitionRequest,
) (*nodev1.RepairPartitionResponse, error) {
	s := h.s
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	p, err := s.ownPartition(ctx, req.GetTopic(), req.GetPartition())
	if err != nil {
		return nil, err
	}
	sources := s.repairSources(ctx, p)
	old, staged := findCopy("the old copy", s.deps.KeptCopy, p), findCopy("the move's copy", s.deps.MoveCopy, p)
	opts := partitionlog.RepairOptions{
		Fetch:           old.before(staged.before(sources.fetch)),
		AcceptStateLoss: req.GetAcceptStateLoss(), DryRun: req.GetDryRun(),
		MovesEnded: s.deps.MovesEnded != nil && s.deps.MovesEnded(p),
	}
	for _, r := range req.GetAcceptLoss() {
		accepted := cluster.OffsetRange{From: cluster.Offset(r.GetFirst()), To: cluster.Offset(r.GetLast() + 1)}
		opts.AcceptLoss = append(opts.AcceptLoss, accepted)
	}
	var done partitionlog.Repaired
	_, vanished := s.vanished(ctx, p)
	if vanished {
		done, err = s.deps.Store.Recreate(p, uint64(s.router.Revision()), opts)
	} else {
		done, err = s.deps.Store.Repair(ctx, p, opts)
	}
	if err != nil {
		return nil, s.explainStoreError(p, err)
	}
	out := &nodev1.RepairPartitionResponse{
		Node: string(s.deps.Self), Damage: fileDamageToWire(p, done.Damage), Restored: rangesToWire(p, done.Restored),
		Lost: rangesToWire(p, done.Lost), StateLost: done.StateLost, KeptFiles: done.Kept,
	}
	if done.Estimated {
		out.Lost[len(out.Lost)-1].Estimated = true
	}
	for _, source := range sources {
		if source.used {
			out.Sources = append(out.Sources, source.name)
		}
		if source.err != nil {
			out.Warnings = append(out.Warnings, fmt.Sprintf("topic %s cannot be used: %v", source.name, source.err))
		}
	}
	old.describe(out)
	staged.describe(out)
	if vanished {
		old.describeReturn(out, s.router.nameOf(p))
	}
	if !req.GetDryRun() && len(done.Damage) > 0 {
		s.log.Warn("partition repaired", zap.String("partition", s.router.nameOf(p)),
			zap.Any("restored", done.Restored),
			zap.Any("lost", done.Lost), zap.Bool("state_lost", done.StateLost), zap.Strings("kept", done.Kept))
		if s.deps.Repaired != nil {
			s.deps.Repaired(ctx, p)
		}
	}
	return out, nil
}

// repairSource is a follower or the parent of a damaged partition.
type repairSource struct {
	s         *Service
	damaged   Log
	name      string
	partition cluster.PartitionID
	// runs maps the damaged log's offsets to the source's, given the source's lineage.
	runs    func(lineage []string) []offsetRun
	lineage []string
	used    bool
	err     error
}

// offsetRun states that count records from offset local equal the source's from offset remote.
type offsetRun struct{ local, remote, count cluster.Offset }

type repairSources []*repairSource

// repairSources returns the partitions that may hold the records of p.
func (s *Service) repairSources(ctx context.Context, p cluster.PartitionID) repairSources {
	l, err := s.deps.Store.Log(p)
	if err != nil || len(l.Damage()) == 0 {
		return nil
	}
	own := l.Lineage()
	var out repairSources
	for _, follower := range s.router.following() {
		source := &repairSource{s: s, damaged: l, partition: p}
		switch p.Topic {
		case follower.Parent:
			source.partition.Topic = follower.ID
			source.runs = func(lineage []string) (runs []offsetRun) {
				for _, r := range partitionlog.SharedRuns(own, lineage, follower.ID) {
					runs = append(runs, offsetRun{r.Parent, r.Child, r.Count})
				}
				return runs
			}
		case follower.ID:
			source.partition.Topic = follower.Parent
			source.runs = func(lineage []string) (runs []offsetRun) {
				for _, r := range partitionlog.SharedRuns(lineage, own, follower.ID) {
					runs = append(runs, offsetRun{r.Child, r.Parent, r.Count})
				}
				return runs
			}
		default:
			continue
		}
		topic, _ := s.router.TopicByID(source.partition.Topic)
		page, err := s.readLog(ctx, source.partition, &nodev1.ReadLogRequest{})
		source.name, source.lineage, source.err = topic.Name, page.GetLineage(), err
		out = append(out, source)
	}
	slices.SortFunc(out, func(a, b *repairSource) int { return cmp.Compare(a.name, b.name) })
	return out
}

// fetch implements partitionlog.RepairOptions.Fetch. A source that fails is not asked again.
func (sources repairSources) fetch(ctx context.Context, from, to cluster.Offset) ([]store.Record, error) {
	var best []store.Record
	var supplier *repairSource
	for _, source := range sources {
		for _, run := range source.runs(source.lineage) {
			if source.err != nil {
				break
			}
			var records []store.Record
			if records, source.err = source.fetch(ctx, run, from, to); len(records) > 0 {
				best, supplier = records, source
				to = records[0].Offset // only an earlier record is better
			}
		}
	}
	if supplier != nil {
		supplier.used = true
	}
	return best, ctx.Err()
}

// fetch returns the first consecutive records in [from, to) that the source holds within a run.
func (r *repairSource) fetch(ctx context.Context, run offsetRun, from, to cluster.Offset) ([]store.Record, error) {
	from, to = max(from, run.local), min(to, run.local+run.count)
	if from < to && from > run.local {
		if err := r.compare(ctx, run, from-1); err != nil {
			return nil, err
		}
	}
	for from < to {
		records, next, err := r.read(ctx, run, from, to)
		if err != nil || len(records) > 0 || next == from {
			return records, err
		}
		from = next
	}
	return nil, nil
}

// compare cross-checks the lineage: a record that both logs can read must be the same.
func (r *repairSource) compare(ctx context.Context, run offsetRun, offset cluster.Offset) error {
	own, _ := r.damaged.Read(offset, 1, 1)
	if len(own) == 0 || own[0].Offset != offset || partitionlog.IsPlaceholder(own[0]) {
		return nil
	}
	theirs, _, err := r.read(ctx, run, offset, offset+1)
	if err != nil || len(theirs) == 0 {
		return err
	}
	a, b := own[0], theirs[0]
	if a.Time != b.Time || !bytes.Equal(a.Key, b.Key) || !bytes.Equal(a.Value, b.Value) {
		return fmt.Errorf("it holds a different record for offset %d", offset)
	}
	return nil
}

// read returns one page of consecutive real records, with local offsets. If there are none, next is where to continue.
func (r *repairSource) read(
	ctx context.Context, run offsetRun, from, to cluster.Offset,
) (records []store.Record, next cluster.Offset, err error) {
	page, err := r.s.readLog(ctx, r.partition, &nodev1.ReadLogRequest{
		Offset: int64(from - run.local + run.remote), MaxRecords: uint32(min(to-from, MaxConsumeRecords)),
	})
	if err != nil {
		return nil, 0, err
	}
	if !slices.Contains(r.runs(page.GetLineage()), run) {
		return nil, 0, errors.New("its history changed during the repair; try again")
	}
	local := func(remote uint64) cluster.Offset { return cluster.Offset(remote) - run.remote + run.local }
	if d := page.GetDamaged(); d != nil {
		return nil, local(d.GetLast() + 1), nil
	}
	next = local(page.GetFirstOffset())
	for _, record := range fromWire(page.GetRecords()) {
		placeholder := partitionlog.IsPlaceholder(record)
		if next >= to || placeholder && len(records) > 0 {
			break
		}
		if !placeholder {
			record.Offset = next
			records = append(records, record)
		}
		next++
	}
	return records, next, nil
}
