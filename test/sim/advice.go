package sim

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// operatorDelay is how long the status must show a problem before the operator acts, and between two commands.
	operatorDelay = 6 * time.Second
	recoveryLimit = 4 * time.Minute
	verdictOK     = planev1.ClusterVerdict_CLUSTER_VERDICT_OK
)

func errorOf[T any](_ T, err error) error { return err }

// onLeader runs fn on the controller without the network.
func (in *incidents) onLeader(p *proc, fn func(context.Context, *leading.Controller) error) error {
	c := in.w.ctls[0]
	return runIn(p, c.life, func(q *proc) error { return c.operate(q, fn) })
}

// do is onLeader for a command that appears in the trace.
func (in *incidents) do(p *proc, what string, fn func(context.Context, *leading.Controller) error) error {
	err := in.onLeader(p, fn)
	in.w.log("operator: %s: %v", what, err)
	return err
}

func (in *incidents) status(p *proc) (res *planev1.GetClusterStatusResponse) {
	_ = in.onLeader(p, func(ctx context.Context, c *leading.Controller) (err error) {
		res, err = c.Status.GetClusterStatus(ctx, &planev1.GetClusterStatusRequest{})
		return err
	})
	return res
}

func (in *incidents) startMove(p *proc, index uint32, to *agentHost, cutover planev1.Cutover) error {
	req := &planev1.StartMoveRequest{Topic: "t", Index: index, To: string(to.id), Cutover: cutover}
	what := fmt.Sprintf("move t/%d to %s", index, to.id)
	return in.do(p, what, func(ctx context.Context, c *leading.Controller) error {
		return errorOf(c.Moves.StartMove(ctx, req))
	})
}

// recover follows the status until it is OK and every record is served, and checks the invariant of accounts.
func (in *incidents) recover(p *proc) {
	w := in.w
	w.log("the incident is over")
	tried := map[string]int{}
	began, calmSince, wrongSince, acted := w.now, w.now, w.now, w.now
	for shown := ""; ; p.sleep(time.Second) {
		status, missing := in.status(p), in.unserved()
		ok, reasons := status.GetVerdict() == verdictOK, strings.Join(status.GetReasons(), "; ")
		if next := fmt.Sprint(status.GetVerdict(), " ", status.GetNextCommand()); next != shown {
			w.log("status: %s, with %d records unserved", next, len(missing))
			shown, acted = next, w.now
		}
		if !ok || len(missing) > 0 {
			calmSince = w.now
		}
		if !ok || len(missing) == 0 {
			wrongSince = w.now
		}
		switch some := missing[:min(len(missing), 5)]; {
		case w.now-calmSince > operatorDelay && !in.reclaiming(p):
			return
		case w.now-wrongSince > detectionLimit:
			w.violated("status", "the status is OK, and %d acknowledged records are not served, such as %v: %s",
				len(missing), some, reasons)
		case w.now-began > recoveryLimit:
			w.violated("remedy", "after %s of following the status, it is %s with %d records unserved %v: %s",
				recoveryLimit, shown, len(missing), some, reasons)
		case !ok && w.now-acted >= operatorDelay:
			in.followAdvice(p, status, tried, missing)
			acted = w.now
		}
	}
}

func (in *incidents) listCopies(p *proc) (list []*planev1.SetAsideCopy) {
	_ = in.onLeader(p, func(ctx context.Context, c *leading.Controller) error {
		res, err := c.Copies.ListCopies(ctx, &planev1.ListCopiesRequest{})
		list = res.GetCopies()
		return err
	})
	return list
}

// reclaiming reports whether a copy is still to be deleted automatically.
func (in *incidents) reclaiming(p *proc) bool {
	return slices.ContainsFunc(in.listCopies(p), func(c *planev1.SetAsideCopy) bool { return !c.GetKept() })
}

var quotedCommand = regexp.MustCompile(`"(naradctl-plane [^"]+)"`)

// followAdvice runs the next command of a finding, preferring the worst one that was tried least. The operator does not
// check what it would lose. Of the alternatives in a finding's text, a return to a copy counts if that has a missing
// record, and any other once none is missing.
func (in *incidents) followAdvice(
	p *proc, status *planev1.GetClusterStatusResponse, tried map[string]int, missing []string,
) {
	type advice struct {
		command string
		finding *planev1.StatusFinding
	}
	var all []advice
	for _, f := range status.GetFindings() {
		if f.GetVerdict() == verdictOK {
			continue
		}
		if next := f.GetNextCommand(); next != "" && !strings.Contains(next, "partition copies") {
			all = append(all, advice{f.GetNextCommand(), f})
		}
		for _, m := range quotedCommand.FindAllStringSubmatch(f.GetText(), -1) {
			useful := len(missing) == 0
			if dir := commandLine(strings.Fields(m[1])).after("--dir"); dir != "" {
				useful = slices.ContainsFunc(in.keysIn(dir), func(k string) bool { return slices.Contains(missing, k) })
			}
			if useful {
				all = append(all, advice{m[1], f})
			}
		}
	}
	if len(all) == 0 {
		return
	}
	next := slices.MinFunc(all, func(a, b advice) int { return tried[a.command] - tried[b.command] })
	tried[next.command]++
	if trace := in.w.opts.Trace; trace != nil && tried[next.command] == 1 {
		_, _ = fmt.Fprintln(trace, next.finding.GetText()) // it may contain file times, so it is not hashed
	}
	in.w.log("operator: advised %s: %v", next.command, in.run(p, next.command))
}

// commandLine is a printed command, split into words.
type commandLine []string

// after returns the word that follows another, or "".
func (c commandLine) after(word string) string {
	if i := slices.Index(c, word); i >= 0 && i+1 < len(c) {
		return c[i+1]
	}
	return ""
}

// partitionAfter parses the partition that follows a word.
func (c commandLine) partitionAfter(word string) (topic string, index uint32) {
	topic, number, _ := strings.Cut(c.after(word), "/")
	n, _ := strconv.ParseUint(number, 10, 32) // the controller printed it
	return topic, uint32(n)
}

var errNoRemedy = errors.New("the command changes nothing, or is not simulated")

// run runs a printed command through the API that the CLI would call.
func (in *incidents) run(p *proc, line string) error {
	words := commandLine(strings.Fields(line))
	leader := func(what string, fn func(context.Context, *leading.Controller) error) error {
		err := in.onLeader(p, fn)
		if err == nil {
			in.covered["advised "+what]++
		}
		return err
	}
	switch has := func(text string) bool { return strings.Contains(line, text) }; {
	case has("systemctl restart"):
		return in.restartAgents(p, words)
	case has("partition adopt"):
		topic, index := words.partitionAfter("adopt")
		req := &planev1.AdoptPartitionRequest{Topic: topic, Index: index, From: words.after("--from")}
		return leader("partition adopt", func(ctx context.Context, c *leading.Controller) error {
			return errorOf(c.Copies.AdoptPartition(ctx, req))
		})
	case has("partition discard"):
		topic, index := words.partitionAfter("discard")
		identity, _ := strconv.ParseUint(words.after("--copy"), 10, 64) // zero selects the only copy
		return in.discard(p, &planev1.RemoveCopyRequest{
			Topic: topic, Index: index, NodeId: words.after("--from"), Identity: identity,
		})
	case has("partition repair"):
		return in.repair(p, words)
	case has("store replace") && !has("DIRECTORY"):
		return in.returnTo(p, in.hostOf(cluster.NodeID(words.after("--node"))), words.after("--dir"))
	case has("store adopt"):
		in.covered["advised store adopt"]++
		return in.adoptDirectory(p, words.after("adopt"), in.hostOf(cluster.NodeID(words.after("--node"))),
			words.after("--dir"))
	case has("rebalance resume"):
		return in.setPaused(p, false)
	case has("move cancel"):
		topic, index := words.partitionAfter("cancel")
		return leader("move cancel", func(ctx context.Context, c *leading.Controller) error {
			return errorOf(c.Moves.CancelMove(ctx, &planev1.CancelMoveRequest{Topic: topic, Index: index}))
		})
	case has("move retry"):
		topic, index := words.partitionAfter("retry")
		return leader("move retry", func(ctx context.Context, c *leading.Controller) error {
			return errorOf(c.Moves.RetryMove(ctx, &planev1.RetryMoveRequest{Topic: topic, Index: index}))
		})
	case has("move cutover"):
		topic, index := words.partitionAfter("cutover")
		return leader("move cutover", func(ctx context.Context, c *leading.Controller) error {
			return errorOf(c.Moves.CutOverMove(ctx, &planev1.CutOverMoveRequest{Topic: topic, Index: index}))
		})
	case has("members forget") && in.hostOf(cluster.NodeID(words.after("forget"))).lost:
		return in.forget(p, in.hostOf(cluster.NodeID(words.after("forget"))))
	}
	return errNoRemedy
}

// restartAgents restarts the agents of the hosts that a command names. It forgets a host that is lost.
func (in *incidents) restartAgents(p *proc, words commandLine) (err error) {
	for _, h := range in.hosts {
		switch {
		case !slices.Contains(words, string(h.id)):
		case h.lost:
			err = errors.Join(err, in.forget(p, h))
		default:
			h.stop(false)
			h.start()
		}
	}
	return err
}

// repair previews a repair, and accepts the loss that it shows.
func (in *incidents) repair(p *proc, words commandLine) error {
	topic, index := words.partitionAfter("repair")
	logs := nodev1connect.NewLogServiceClient(in.dial(in.hostOf(in.assignments()[index].Owner).address()))
	req := &nodev1.RepairPartitionRequest{Topic: topic, Partition: index, DryRun: true}
	preview, err := logs.RepairPartition(p.ctx(), req)
	if err != nil {
		return err
	}
	in.covered["advised repair"]++
	req.DryRun, req.AcceptLoss, req.AcceptStateLoss = false, preview.GetLost(), true
	return errorOf(logs.RepairPartition(p.ctx(), req))
}

func (in *incidents) discard(p *proc, req *planev1.RemoveCopyRequest) error {
	what := fmt.Sprintf("discard copy %d on %s", req.GetIdentity(), req.GetNodeId())
	h := in.hostOf(cluster.NodeID(req.GetNodeId()))
	k, life := heldCopy{h.id, req.GetIdentity()}, h.life
	in.discarded[k] = true // the deletion precedes the answer
	err := in.do(p, what, func(ctx context.Context, c *leading.Controller) error {
		return errorOf(c.Copies.RemoveCopy(ctx, req))
	})
	if err == nil {
		in.covered["discard"]++
	} else if life.alive {
		in.covered["discard refused"]++
		delete(in.discarded, k)
	}
	return err
}

// mayDiscard often tries to discard a random copy without advice. That may lose records only if the copy was listed as
// kept for the operator, and must be refused while the owner is down (I9).
func (in *incidents) mayDiscard(p *proc) {
	w, list := in.w, in.listCopies(p)
	list = slices.DeleteFunc(list, func(c *planev1.SetAsideCopy) bool { return c.GetPartition().GetTopic() != "t" })
	if len(list) == 0 || w.rng.IntN(2) == 0 {
		return
	}
	c := pick(w, list)
	h, index := in.hostOf(cluster.NodeID(c.GetNodeId())), c.GetPartition().GetIndex()
	owner, before := in.hostOf(in.assignments()[index].Owner), keySet{}
	life := owner.life
	ownerDown := !life.alive
	in.addCopies(h, before)
	err := in.discard(p, &planev1.RemoveCopyRequest{
		Topic: "t", Index: index, NodeId: c.GetNodeId(), Identity: c.GetIdentity(),
	})
	if err == nil && ownerDown && owner.life == life && in.assignments()[index].Owner == owner.id {
		w.violated("I9", "copy %d on %s is discarded while owner %s is down", c.GetIdentity(), h.id, owner.id)
	}
	if after := (keySet{}); c.GetKept() && in.discarded[heldCopy{h.id, c.GetIdentity()}] {
		in.addCopies(h, after)
		in.destroyed(h, before, after)
	}
}
