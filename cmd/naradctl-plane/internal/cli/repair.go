package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// diskProgressInterval is how often a verification or repair updates its progress while the owner reads.
const diskProgressInterval = 2 * time.Second

// diskWork is a verification or repair. It runs at the speed of a disk that may take seconds for each failed read, so
// it has no time limit unless --timeout is given.
type diskWork struct {
	*app
	bar   *progress
	began time.Time
	// stage is the current step, and left the number of bytes that remain to be verified.
	stage stage
	left  int64
}

func (a *app) newDiskWork() *diskWork {
	return &diskWork{app: a, bar: newProgress(a.stderr), began: time.Now()}
}

func (w *diskWork) show() {
	s, elapsed := w.stage, time.Since(w.began).Round(time.Second).String()+" elapsed"
	if s.figures != "" {
		elapsed = ", " + elapsed
	}
	s.figures += elapsed
	w.bar.step(w.left, s)
}

// callOwner makes one call of w, and shows the progress until it returns.
func callOwner[Q, R any](
	ctx context.Context, w *diskWork, method func(clients, context.Context, *Q) (*R, error), req *Q,
) (*R, error) {
	if _, err := w.connect(); err != nil { // it may print warnings, which must not interleave with the progress
		return nil, err
	}
	waiting, stop := context.WithCancel(ctx)
	var showing sync.WaitGroup
	showing.Go(func() {
		for backoff.Sleep(waiting, diskProgressInterval) {
			w.show()
		}
	})
	res, err := callUnbounded(ctx, w.app, method, req)
	stop()
	showing.Wait()
	if unreachable, ok := errors.AsType[*client.UnreachableError](err); ok && ctx.Err() == context.DeadlineExceeded {
		if n := len(unreachable.Attempts); n > 0 && unreachable.Party == "agent" &&
			connect.CodeOf(unreachable.Attempts[n-1].Err) == connect.CodeDeadlineExceeded {
			return nil, withCode(codeTimeout, fmt.Errorf("stopped %s after %s, before the agent at %s had finished; "+
				"repeat the command without --timeout", w.stage.text, w.timeout, unreachable.Attempts[n-1].Address))
		}
	}
	return res, err
}

func (a *app) verifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "verify TOPIC/INDEX", SuggestFor: []string{"check", "scrub", "fsck"},
		Short: "Check a partition's files for corruption",
		Long: `Read every record of a partition from its owner's disk and check its checksum. The partition stays in
service. If it is damaged, the command lists the files and offsets, and exits with code 1. Blocks that
were unreadable are tried again. There is no time limit unless --timeout is given.

Agents also do this in the background, at agent.scrub_rate.`,
		Example: "  naradctl-plane cluster partition verify orders/3",
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			ctx, cancel := a.limit(cmd.Context(), true)
			defer cancel()
			m, err := a.newDiskWork().verify(ctx, p)
			if err != nil {
				return err
			}
			err = a.print(m, func(w io.Writer) {
				cmdline.Fprintf(w, "%s on %s: %s, %s verified\n",
					partitionName(p), m.GetNode(), plural(int(m.GetRecords()), "intact record"), size(m.GetBytes()))
				if len(m.GetLost()) > 0 {
					cmdline.Fprintf(w, "lost in earlier repairs: %s\n", describeRanges(m.GetLost()))
				}
				damageTable(w, m.GetDamage())
			})
			if err != nil || len(m.GetDamage()) == 0 {
				return err
			}
			return fmt.Errorf("%s is damaged; run: %s", partitionName(p),
				cmdline.PartitionRepair.With(partitionName(p)))
		}),
	}
	a.agentFlag(cmd)
	return cmd
}

// verify verifies all parts of a partition and sums up the results.
func (w *diskWork) verify(ctx context.Context, p *planev1.Partition) (*nodev1.VerifyPartitionResponse, error) {
	defer w.bar.end()
	w.stage = stage{text: "verifying " + partitionName(p)}
	total := &nodev1.VerifyPartitionResponse{}
	req := &nodev1.VerifyPartitionRequest{Topic: p.GetTopic(), Partition: p.GetIndex()}
	for {
		m, err := callOwner(ctx, w, clients.VerifyPartition, req)
		if err != nil {
			return nil, err
		}
		total.Node, total.TotalBytes = m.GetNode(), m.GetTotalBytes()
		total.Records += m.GetRecords()
		total.Bytes += m.GetBytes()
		total.Damage = append(total.Damage, m.GetDamage()...)
		total.Lost = append(total.Lost, m.GetLost()...)
		if req.Offset = m.GetNextOffset(); req.Offset == 0 {
			return total, nil
		}
		done := min(total.Bytes, total.TotalBytes)
		w.left = int64(total.TotalBytes - done)
		w.stage.figures = fmt.Sprintf("%d%%", 100*done/max(total.TotalBytes, 1))
		w.show()
	}
}

// repair makes one repair request.
func (w *diskWork) repair(
	ctx context.Context, step string, req *nodev1.RepairPartitionRequest,
) (*nodev1.RepairPartitionResponse, error) {
	defer w.bar.end()
	w.stage = stage{text: step}
	return callOwner(ctx, w, clients.RepairPartition, req)
}

func damageTable(w io.Writer, damage []*nodev1.FileDamage) {
	if len(damage) > 0 {
		row(w, "OFFSETS", "CAUSE", "BYTE", "FILE")
	}
	for _, d := range damage {
		row(w, formatRange(d.GetRecords()), d.GetCause(), d.GetPosition(), d.GetFile())
	}
}

func formatRange(r *nodev1.RecordRange) string {
	switch {
	case r == nil:
		return "-"
	case r.GetEstimated():
		return fmt.Sprintf("%d to at most %d", r.GetFirst(), r.GetLast())
	case r.GetFirst() == r.GetLast():
		return fmt.Sprint(r.GetFirst())
	}
	return fmt.Sprintf("%d-%d", r.GetFirst(), r.GetLast())
}

// describeRanges returns text such as "3 records (offsets 7, 10-11)".
func describeRanges(ranges []*nodev1.RecordRange) string {
	var count int
	var bound string
	var texts []string
	for _, r := range ranges {
		count += int(r.GetLast() - r.GetFirst() + 1)
		texts = append(texts, formatRange(r))
		if r.GetEstimated() {
			bound = "up to "
		}
	}
	noun := "offsets"
	if count == 1 {
		noun = "offset"
	}
	return fmt.Sprintf("%s%s (%s %s)", bound, plural(count, "record"), noun, strings.Join(texts, ", "))
}

type partitionRepair struct {
	*app
	acceptLoss, dryRun, yes bool
}

func (a *app) repairCommand() *cobra.Command {
	r := &partitionRepair{app: a}
	cmd := &cobra.Command{
		Use:   "repair TOPIC/INDEX",
		Short: "Repair a damaged partition",
		Long: `Verify a partition and rewrite its damaged files, so that it accepts records and can be moved again.

Unreadable records are restored at their offsets from the copy that the last move's source still keeps,
from the copy of a running move, from a topic that follows this one, or from the topic that this one
follows. If some records cannot be restored, the command lists their offsets and changes nothing unless
--accept-loss is given. Lost offsets are not reused, and the damaged files are kept on the owner.
There is no time limit unless --timeout is given.`,
		Example: `  naradctl-plane cluster partition repair orders/3 --dry-run
  naradctl-plane cluster partition repair orders/3
  naradctl-plane cluster partition repair orders/3 --accept-loss`,
		RunE: onPartition(r.run),
	}
	f := cmd.Flags()
	f.BoolVar(&r.acceptLoss, "accept-loss", false, "give up the records that cannot be restored")
	f.BoolVar(&r.dryRun, "dry-run", false, "show what would be restored and lost, and repair nothing")
	f.BoolVarP(&r.yes, "yes", "y", false, "do not ask for confirmation")
	a.agentFlag(cmd)
	return cmd
}

func (r *partitionRepair) run(cmd *cobra.Command, p *planev1.Partition) error {
	ctx, cancel := r.limit(cmd.Context(), true)
	defer cancel()
	work, name := r.newDiskWork(), partitionName(p)
	if _, err := work.verify(ctx, p); err != nil {
		return err
	}
	req := &nodev1.RepairPartitionRequest{Topic: p.GetTopic(), Partition: p.GetIndex(), DryRun: true}
	m, err := work.repair(ctx, "planning the repair of "+name, req)
	if err != nil {
		return err
	}
	for _, warning := range m.GetWarnings() {
		cmdline.Fprintf(r.stderr, "warning: %s\n", warning)
	}
	if len(m.GetLost()) > 0 {
		for _, c := range r.copiesOf(ctx, "", p) {
			cmdline.Fprintf(r.stderr, "note: %s; after the repair, the status prints the command that restores "+
				"records from that copy\n", describeCopy(c))
		}
	}
	if !r.dryRun && len(m.GetDamage()) > 0 {
		if err := r.confirmLoss(cmd.InOrStdin(), name, describeLoss(m)); err != nil {
			return err
		}
		req.DryRun = false
		req.AcceptLoss, req.AcceptStateLoss = m.GetLost(), m.GetStateLost()
		if m, err = work.repair(ctx, "repairing "+name, req); err != nil {
			return err
		}
	}
	return r.print(m, func(w io.Writer) { r.report(w, name, m) })
}

// describeLoss describes the data that a repair discards, or returns "" if there is none.
func describeLoss(m *nodev1.RepairPartitionResponse) string {
	switch {
	case m.GetStateLost() && len(m.GetLost()) > 0 && m.GetLost()[0].GetFirst() > 0:
		return describeRanges(m.GetLost()) + ` or more, which "topic peek" can copy from a follower, ` +
			"and the positions of all consumer groups"
	case m.GetStateLost() && len(m.GetLost()) > 0:
		return `all its records (afterwards, "topic fill" can restore those that a follower has, as new records)`
	case m.GetStateLost():
		return "the positions of all consumer groups, which restart at the oldest record"
	case len(m.GetLost()) > 0:
		return describeRanges(m.GetLost())
	}
	return ""
}

func (r *partitionRepair) confirmLoss(in io.Reader, name, loss string) error {
	switch {
	case loss == "":
		return nil
	case !r.acceptLoss:
		return withCode(codeRefused, fmt.Errorf("repairing %s would lose %s; nothing was changed. After a recent "+
			`move, "cluster partition copies" may list intact files. If you accept the loss, use: %s`, name, loss,
			cmdline.PartitionRepair.With(name).AcceptingLoss()))
	case r.yes || !interactive(in, r.stderr):
		return nil
	}
	return confirm(in, r.stderr, fmt.Sprintf("Repairing %s loses %s. Continue?", name, loss))
}

func (r *partitionRepair) report(w io.Writer, name string, m *nodev1.RepairPartitionResponse) {
	if len(m.GetDamage()) == 0 {
		cmdline.Fprintf(w, "%s is not damaged; nothing to repair\n", name)
		return
	}
	repaired, restored, lost := "repaired", "restored", "lost"
	if r.dryRun {
		repaired, restored, lost = "would repair", "would restore", "would lose"
	}
	damageTable(w, m.GetDamage())
	cmdline.Fprintf(w, "\n%s %s on %s\n", repaired, name, m.GetNode())
	if len(m.GetRestored()) > 0 {
		cmdline.Fprintf(w, "%s %s from %s\n", restored, describeRanges(m.GetRestored()),
			strings.Join(m.GetSources(), ", "))
	}
	if loss := describeLoss(m); loss != "" {
		cmdline.Fprintf(w, "%s %s\n", lost, loss)
	}
	for _, path := range m.GetKeptFiles() {
		cmdline.Fprintf(w, "kept the damaged file as %s\n", path)
	}
}
