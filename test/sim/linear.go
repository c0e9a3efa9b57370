package sim

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/history"
)

// register records the history of reads and writes of assignments for the linearizability check. Every proposal goes
// through proposed, so no write is missed.
type register struct {
	w *World
	*history.Assignments
}

func newRegister(w *World) *register {
	return &register{w: w, Assignments: history.NewAssignments(true)}
}

func valueOf(a cluster.Assignment) history.Value {
	return history.Value{
		Owner: string(a.Owner), Target: string(a.Target), Move: uint64(a.MoveID), Epoch: uint64(a.Epoch),
	}
}

// pendingCommand is a command in flight. It is nil for a command that affects no assignment.
type pendingCommand struct {
	w   *World
	all []*history.Pending
	// spansPartitions marks a command that may affect every partition and returns no assignment.
	spansPartitions bool
}

// proposed records that a command is proposed.
func (r *register) proposed(command []byte) *pendingCommand {
	cmd := &storagev1.Command{}
	if proto.Unmarshal(command, cmd) != nil {
		return nil
	}
	var o history.Op
	var ref *storagev1.PartitionRef
	switch x := cmd.GetCommand().(type) {
	case *storagev1.Command_SetTarget:
		c := x.SetTarget
		ref, o = c.GetPartition(), history.Op{Kind: history.SetTarget, To: c.GetTarget(), Expect: history.Value{
			Owner: c.GetExpectOwner(), Target: c.GetExpectTarget(), Epoch: c.GetExpectEpoch(),
		}}
	case *storagev1.Command_CancelMove:
		ref, o = x.CancelMove.GetPartition(), history.Op{Kind: history.Cancel, Move: x.CancelMove.GetMoveId()}
	case *storagev1.Command_CompleteMove:
		ref, o = x.CompleteMove.GetPartition(), history.Op{Kind: history.Flip, Move: x.CompleteMove.GetMoveId()}
	case *storagev1.Command_ForceCompleteMove:
		ref, o = x.ForceCompleteMove.GetPartition(), history.Op{
			Kind: history.Flip, Move: x.ForceCompleteMove.GetMoveId(),
		}
	case *storagev1.Command_GrantHandoff:
		ref = x.GrantHandoff.GetPartition()
	case *storagev1.Command_RevokeHandoff:
		ref = x.RevokeHandoff.GetPartition()
	case *storagev1.Command_SetPinned:
		ref = x.SetPinned.GetPartition()
	case *storagev1.Command_ReportOpened:
		ref = x.ReportOpened.GetPartition()
	case *storagev1.Command_ForgetNode:
		return r.forgotten(x.ForgetNode)
	case *storagev1.Command_SetMaintenance:
		if x.SetMaintenance.GetMaintenance() || !r.w.evacuates() {
			return nil
		}
		return r.recalled(x.SetMaintenance.GetNodeId())
	case *storagev1.Command_SetDraining:
		if x.SetDraining.GetDraining() {
			return nil
		}
		return r.recalled(x.SetDraining.GetNodeIds()[0]) // a cancellation names one node
	default:
		return nil
	}
	p := cluster.PartitionID{Topic: cluster.TopicID(ref.GetTopicId()), Index: ref.GetIndex()}
	return &pendingCommand{w: r.w, all: []*history.Pending{r.Call(p.String(), o, r.w.now)}}
}

// forgotten records a ForgetNode command, which also ends moves to that node.
func (r *register) forgotten(c *storagev1.ForgetNode) *pendingCommand {
	to := map[cluster.PartitionID]string{}
	for _, x := range c.GetReplacements() {
		to[cluster.PartitionID{
			Topic: cluster.TopicID(x.GetPartition().GetTopicId()), Index: x.GetPartition().GetIndex(),
		}] = x.GetOwner()
	}
	out := &pendingCommand{w: r.w, spansPartitions: true}
	for _, p := range r.w.partitions() {
		o := history.Op{Kind: history.Forget, Expect: history.Value{Owner: c.GetNodeId()}, To: to[p]}
		out.all = append(out.all, r.Call(p.String(), o, r.w.now))
	}
	return out
}

// recalled records the end of a node's evacuation or decommission, which cancels its moves.
func (r *register) recalled(node string) *pendingCommand {
	out := &pendingCommand{w: r.w, spansPartitions: true}
	for _, p := range r.w.partitions() {
		o := history.Op{Kind: history.Recall, Expect: history.Value{Owner: node}}
		out.all = append(out.all, r.Call(p.String(), o, r.w.now))
	}
	return out
}

// dropped records that the command will never be applied.
func (a *pendingCommand) dropped() {
	if a != nil {
		for _, one := range a.all {
			one.Drop()
		}
	}
}

// answered records the state machine's result.
func (a *pendingCommand) answered(result any) {
	r, ok := result.(fsm.Result)
	switch {
	case a == nil || !ok:
	case r.Assignment == nil && (r.Err != nil || !a.spansPartitions):
		a.dropped()
	case r.Assignment == nil: // later reads reveal the new assignments
	case r.Err != nil:
		a.all[0].Refused(valueOf(*r.Assignment), a.w.now)
	default:
		a.all[0].Done(valueOf(*r.Assignment), a.w.now)
	}
}

// reader repeatedly reads all assignments from a random controller, as the API does.
func (o *operator) reader(p *proc) {
	w := o.w
	for {
		p.sleep(w.between(200*time.Millisecond, 1200*time.Millisecond))
		c, reads := pick(w, w.members()), map[cluster.PartitionID]*history.Pending{}
		for _, q := range w.partitions() {
			reads[q] = w.register.Call(q.String(), history.Op{}, w.now)
		}
		seen, ok := call(p, o.at.host, c.host, callTimeout, func(reply func(map[cluster.PartitionID]history.Value)) {
			if c.up() {
				c.life.spawn(func(p *proc) {
					if c.lead.Barrier(p.ctx()) != nil {
						return
					}
					seen := map[cluster.PartitionID]history.Value{}
					c.machine.Read(func(r fsm.Reader) {
						for q := range reads {
							if a, ok := r.Assignment(q); ok {
								seen[q] = valueOf(a)
							}
						}
					})
					reply(seen)
				})
			}
		})
		for q, read := range reads {
			if v, found := seen[q]; ok && found {
				read.Done(v, w.now)
			} else {
				read.Drop()
			}
		}
	}
}

// checkLinear checks that all recorded histories are linearizable.
func (w *World) checkLinear() {
	faults, undecided := w.register.Check(history.SearchLimit)
	for _, f := range faults {
		w.violated("linearizable", "%s", f)
	}
	w.undecided = undecided
}
