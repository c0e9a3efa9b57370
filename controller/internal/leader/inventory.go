package leader

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	defaultPageSize = 100
	maxPageSize     = 1000
)

// listRequest is a request for one page of a sorted list.
type listRequest interface {
	GetOffset() uint32
	GetLimit() uint32
	GetDescending() bool
}

func pageOf(req listRequest) report.Page {
	return report.Page{Offset: req.GetOffset(), Limit: cmp.Or(req.GetLimit(), defaultPageSize)}
}

func checkList(req listRequest, order protoreflect.Enum) error {
	if req.GetLimit() > maxPageSize {
		return cluster.Invalid("limit", "must be at most %d, is %d", maxPageSize, req.GetLimit())
	}
	if req.GetDescending() && order.Number() == 0 {
		return cluster.Invalid("descending", "requires an order: one of %s", enumNames(order))
	}
	return checkEnum("order", order)
}

// checkEnum refuses a value that this version does not know, because ignoring it would return a wrong list.
func checkEnum(field string, e protoreflect.Enum) error {
	if e.Descriptor().Values().ByNumber(e.Number()) == nil {
		return cluster.Invalid(field, "must be one of %s; is %d", enumNames(e), e.Number())
	}
	return nil
}

// enumNames lists the values of an enum, except the unspecified one.
func enumNames(e protoreflect.Enum) string {
	var names []string
	values := e.Descriptor().Values()
	for i := 1; i < values.Len(); i++ {
		names = append(names, string(values.Get(i).Name()))
	}
	return strings.Join(names, ", ")
}

func checkListFilters(state protoreflect.Enum, minDiskPercent uint32) error {
	if minDiskPercent > 100 {
		return cluster.Invalid("min_disk_percent", "must be at most 100, is %d", minDiskPercent)
	}
	return checkEnum("state", state)
}

// ListPartitions returns one page of partitions with their sizes and health.
func (s *StatusService) ListPartitions(
	ctx context.Context, req *planev1.ListPartitionsRequest,
) (*planev1.ListPartitionsResponse, error) {
	err := s.Confirm(ctx, checkList(req, req.GetOrder()), checkListFilters(req.GetState(), req.GetMinDiskPercent()))
	if err != nil {
		return nil, err
	}
	var state snapshot.State
	owner := cluster.NodeID(req.GetNodeId())
	s.machine.Read(func(r fsm.Reader) { state, err = readPartitions(r, req.GetTopic(), owner) })
	if err != nil {
		return nil, err
	}
	return report.Partitions(s.snapshot(state), req, pageOf(req)), nil
}

// readPartitions copies the state with the assignments of one topic and one owner. An empty name selects all.
func readPartitions(r fsm.Reader, topicName string, owner cluster.NodeID) (snapshot.State, error) {
	topic, oneTopic := r.TopicByName(topicName)
	if !oneTopic && topicName != "" {
		return snapshot.State{}, cluster.NoTopic(topicName)
	}
	if !oneTopic && owner == "" {
		return snapshot.Full(r), nil
	}
	state := snapshot.Summary(r)
	if owner == "" {
		state.Assignments = r.TopicAssignments(topic.ID)
		return state, nil
	}
	for a := range r.Assignments() {
		if a.Owner == owner && (!oneTopic || a.Partition.Topic == topic.ID) {
			state.Assignments = append(state.Assignments, a)
		}
	}
	return state, nil
}

// ListTopicSummaries returns one page of topics with totals over their partitions.
func (s *StatusService) ListTopicSummaries(
	ctx context.Context, req *planev1.ListTopicSummariesRequest,
) (*planev1.ListTopicSummariesResponse, error) {
	if err := s.Confirm(ctx, checkList(req, req.GetOrder())); err != nil {
		return nil, err
	}
	res, page := &planev1.ListTopicSummariesResponse{}, pageOf(req)
	var state snapshot.State
	var messages []*planev1.Topic
	s.machine.Read(func(r fsm.Reader) {
		state = snapshot.Summary(r)
		topics := slices.DeleteFunc(r.Topics(), func(t cluster.Topic) bool {
			return !strings.HasPrefix(t.Name, req.GetPrefix())
		})
		res.Total = uint32(len(topics))
		topics, page = report.TopicsToSummarize(topics, req, page)
		count := 0
		for _, t := range topics {
			messages = append(messages, topicToProto(r, t))
			count += int(t.Partitions)
		}
		state.Assignments = make([]cluster.Assignment, 0, count)
		slices.SortFunc(topics, func(a, b cluster.Topic) int { return cmp.Compare(a.ID, b.ID) })
		for _, t := range topics {
			state.Assignments = append(state.Assignments, r.TopicAssignments(t.ID)...)
		}
	})
	res.Topics = report.SelectTopics(report.TopicSummaries(s.snapshot(state), messages), req, page)
	return res, nil
}
