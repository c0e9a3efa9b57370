package fsm

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// handlers has one handler for each message type of storagev1.Command. A handler validates everything before it writes
// anything, so that a refused command changes nothing.
var handlers = []handler{
	on(func(*state, *storagev1.Noop) Result { return Result{} }),
	on((*state).registerNode),
	on((*state).markDead),
	on((*state).setDraining),
	on((*state).setMaintenance),
	on((*state).setNodeStores),
	on((*state).removeNode),
	on((*state).forgetNode),
	on((*state).createTopic),
	on((*state).updateTopic),
	on((*state).deleteTopic),
	on((*state).setNodeLabels),
	onPartition((*state).setPinned),
	onPartition((*state).setTarget),
	onPartition((*state).cancelMove),
	onPartition((*state).cutOverMove),
	onPartition((*state).grantHandoff),
	onPartition((*state).revokeHandoff),
	onPartition((*state).completeMove),
	onPartition((*state).forceCompleteMove),
	onPartition((*state).reportOpened),
	onPartition((*state).reportOpenFailed),
	onPartition((*state).resolveFailedMove),
	on((*state).reportReclaimed),
	on((*state).reportAudit),
	onPartition((*state).replacePartition),
	onPartition((*state).placeAtTarget),
	onPartition((*state).orderSalvage),
	on((*state).claimPartitions),
	onPartition((*state).confirmChosenOwner),
	on((*state).putController),
	on((*state).removeController),
	on((*state).setSettings),
	on((*state).setAccess),
	on((*state).acceptRestore),
	on((*state).raiseLevel),
	on((*state).noteEvent),
	on((*state).noteEvents),
	on((*state).recordGenerations),
}

type handler struct {
	of  protoreflect.MessageDescriptor
	run func(st *state, what proto.Message) Result
}

func on[M proto.Message](run func(*state, M) Result) handler {
	var none M
	return handler{none.ProtoReflect().Descriptor(), func(st *state, what proto.Message) Result {
		return run(st, what.(M))
	}}
}

// onPartition is like on, for a command about a partition. It refuses the command if the partition does not exist.
func onPartition[M interface {
	proto.Message
	GetPartition() *storagev1.PartitionRef
}](run func(*state, M, cluster.Assignment) Result) handler {
	return on(func(st *state, what M) Result {
		p := partitionOf(what.GetPartition())
		a, ok := st.assignment(p)
		if !ok {
			return refused(cluster.NotFound("partition %s does not exist", st.partitionName(p)))
		}
		return run(st, what, a)
	})
}

// execute runs the handler of a command.
func (st *state) execute(cmd *storagev1.Command) (Result, error) {
	m := cmd.ProtoReflect()
	what := m.Get(m.WhichOneof(m.Descriptor().Oneofs().Get(0))).Message()
	for _, h := range handlers {
		if h.of == what.Descriptor() {
			return h.run(st, what.Interface()), st.err
		}
	}
	return Result{}, fmt.Errorf("command %T is of a type that this version does not support; upgrade this process",
		cmd.GetCommand())
}

// Command wraps a message in a storagev1.Command. It panics if the message is not a command.
func Command(what proto.Message) *storagev1.Command {
	cmd := &storagev1.Command{}
	kinds := cmd.ProtoReflect().Descriptor().Oneofs().Get(0).Fields()
	for i := range kinds.Len() {
		if kinds.Get(i).Message() == what.ProtoReflect().Descriptor() {
			cmd.ProtoReflect().Set(kinds.Get(i), protoreflect.ValueOfMessage(what.ProtoReflect()))
			return cmd
		}
	}
	panic(fmt.Sprintf("%T is not a command", what))
}
