package leader

import (
	"cmp"
	"context"
	"slices"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// TopicService creates, updates, describes and deletes topics.
type TopicService struct {
	*core
	planning *planning
	dialer   *dialer
}

// placeAttempts bounds how often a placement is repeated after a concurrent change of the state.
const placeAttempts = 3

// CreateTopic places a topic's partitions with the planner and creates the topic in one log entry.
//
// Errors: ReasonInvalid; ReasonAlreadyExists; ReasonNotFound for the parent; ReasonBlocked if no node can receive
// partitions; ReasonForbidden for a follower of a topic that the caller may not consume.
func (s *TopicService) CreateTopic(
	ctx context.Context, req *planev1.CreateTopicRequest,
) (*planev1.CreateTopicResponse, error) {
	id, bad := requestID(ctx, req)
	if err := cmp.Or(checkTopic(req), bad); err != nil {
		return nil, err
	}
	if req.GetFollow() && req.GetParent() != "" {
		// A follower exposes its parent's records under another name.
		if err := access.Topic(ctx, false, req.GetParent()); err != nil {
			return nil, err
		}
	}
	if err := s.lock(ctx); err != nil {
		return nil, err
	}
	defer s.unlock()
	for attempt := 1; ; attempt++ {
		// A new leader must apply the first entry of its term before it places partitions.
		if err := s.Confirm(ctx); err != nil {
			return nil, err
		}
		wanted, err := s.requestedTopic(req)
		if err != nil {
			return nil, err
		}
		var r fsm.Result
		owners, err := s.place(ctx, wanted)
		if err == nil {
			r, err = s.commit(ctx, id, createCommand(wanted, req.GetParent(), owners))
		}
		if reason := cluster.ReasonOf(err); reason == cluster.ReasonAlreadyExists || reason == cluster.ReasonBlocked {
			if existing, ok := s.topicByName(wanted.Name); ok {
				return nil, s.topicExists(existing, wanted)
			}
		}
		if r.Err != nil && r.Err.Reason == cluster.ReasonBlocked && attempt < placeAttempts {
			continue // a chosen node died or started draining before the entry was applied
		}
		if err != nil {
			return nil, err
		}
		var t cluster.Topic
		var ok bool
		s.machine.Read(func(rd fsm.Reader) { t, ok = rd.Topic(cluster.TopicID(r.Value)) })
		if !ok {
			return nil, cluster.NotFound("topic %s was deleted immediately after it was created", req.GetName())
		}
		m := wire.TopicToProto(t)
		m.Parent = req.GetParent()
		return &planev1.CreateTopicResponse{Revision: uint64(r.Revision), Topic: m}, nil
	}
}

// storeName converts a store's API name to its name in records, where the built-in log is "".
func storeName(s string) string {
	if s == cluster.LogStore {
		return ""
	}
	return s
}

func checkTopic(req *planev1.CreateTopicRequest) error {
	if err := cluster.ValidateTopicName(req.GetName()); err != nil {
		return err
	}
	if n := req.GetPartitions(); n < 1 || n > cluster.MaxPartitions {
		return cluster.Invalid("partitions", "must be 1 to %d, is %d", cluster.MaxPartitions, n)
	}
	if store := storeName(req.GetStore()); store != "" {
		if err := cluster.ValidateStoreName(store); err != nil {
			return err
		}
	}
	if req.GetParent() != "" {
		if err := cluster.ValidateTopicName(req.GetParent()); err != nil {
			return cluster.Invalid("parent", "%v", err)
		}
	}
	return checkDuration("retention", req.GetRetention())
}

// requestedTopic returns the topic that a request describes, with its store's defaults.
func (s *TopicService) requestedTopic(req *planev1.CreateTopicRequest) (cluster.Topic, error) {
	parent, ok := s.topicByName(req.GetParent())
	if req.GetParent() != "" && !ok {
		e := cluster.NoTopic(req.GetParent())
		e.Message = "parent " + e.Message
		return cluster.Topic{}, e
	}
	t := cluster.Topic{
		Name: req.GetName(), Partitions: req.GetPartitions(), Parent: parent.ID, Follows: req.GetFollow(),
		Retention: req.GetRetention().AsDuration(), Store: storeName(req.GetStore()),
	}
	t.BalanceOff = balanceOffByDefault(fsm.Get(s.machine, fsm.Reader.Nodes), t.Store)
	return withRules(t, req, req.Balance)
}

func createCommand(t cluster.Topic, parent string, owners []string) *storagev1.CreateTopic {
	return &storagev1.CreateTopic{
		Name: t.Name, Parent: parent, Owners: owners, RetentionNanos: int64(t.Retention),
		Store: t.Store, Follows: t.Follows, Adopted: fsm.AdoptedRecord(t.Adopted), Directory: t.Directory,
		Require: string(t.Require), BalanceOff: t.BalanceOff, MaxPauseNanos: int64(t.MaxPause), Unit: t.Unit,
	}
}

// place chooses the owner of each partition. The caller holds the leader lock.
func (s *TopicService) place(ctx context.Context, t cluster.Topic) ([]string, error) {
	w, now := s.readSummary(), s.now()
	if t.Follows {
		if err := s.checkFollowers(w); err != nil {
			return nil, err
		}
	}
	s.dialer.awaitDials(ctx, w.Nodes)
	ids, err := s.planning.placeTopic(w, t, now)
	return cluster.Names[string](ids), err
}

// ListTopics returns all topics. Any controller serves it.
func (s *TopicService) ListTopics(
	ctx context.Context, _ *planev1.ListTopicsRequest,
) (*planev1.ListTopicsResponse, error) {
	if err := s.Barrier(ctx); err != nil {
		return nil, err
	}
	res := &planev1.ListTopicsResponse{}
	s.machine.Read(func(r fsm.Reader) {
		res.Revision = uint64(r.Revision())
		for _, t := range r.Topics() {
			res.Topics = append(res.Topics, topicToProto(r, t))
		}
	})
	return res, nil
}

func topicToProto(r fsm.Reader, t cluster.Topic) *planev1.Topic {
	m := wire.TopicToProto(t)
	if parent, ok := r.Topic(t.Parent); ok {
		m.Parent = parent.Name
	}
	return m
}

// DescribeTopic returns a topic's assignments, its followers, and its lag if it is a follower.
func (s *TopicService) DescribeTopic(
	ctx context.Context, req *planev1.DescribeTopicRequest,
) (*planev1.DescribeTopicResponse, error) {
	if err := s.Confirm(ctx, cluster.ValidateTopicName(req.GetName())); err != nil {
		return nil, err
	}
	res := &planev1.DescribeTopicResponse{}
	var w snapshot.State
	s.machine.Read(func(r fsm.Reader) {
		w, res.Revision = snapshot.Summary(r), uint64(r.Revision())
		t, ok := r.TopicByName(req.GetName())
		if !ok {
			return
		}
		res.Topic = topicToProto(r, t)
		for _, a := range r.TopicAssignments(t.ID) {
			res.Assignments = append(res.Assignments, report.Assignment(a, t.Name))
		}
	})
	if res.Topic == nil {
		return nil, cluster.NoTopic(req.GetName())
	}
	if store := res.GetTopic().GetStore(); store != "" {
		for _, service := range s.describeServices(ctx, store, res.GetAssignments()) {
			res.Services = append(res.Services, s.services.recall(service))
		}
	}
	for _, f := range report.Followers(s.snapshot(w)) {
		switch req.GetName() {
		case f.Topic:
			res.Following = f.Following
		case f.Parent:
			res.Followers = append(res.Followers, f.Following)
		}
	}
	return res, nil
}

// DeleteTopic deletes a topic and ends its moves. For an unknown name it still proposes the command, with the unused
// topic ID zero, so that the state machine can recognize a retry of a successful request.
func (s *TopicService) DeleteTopic(
	ctx context.Context, req *planev1.DeleteTopicRequest,
) (*planev1.DeleteTopicResponse, error) {
	id, bad := requestID(ctx, req)
	if err := s.Confirm(ctx, cluster.ValidateTopicName(req.GetName()), bad); err != nil {
		return nil, err
	}
	var t cluster.Topic
	var assignments []cluster.Assignment
	var removed bool
	s.machine.Read(func(r fsm.Reader) {
		t, _ = r.TopicByName(req.GetName())
		assignments = r.TopicAssignments(t.ID)
		removed = slices.ContainsFunc(assignments, func(a cluster.Assignment) bool {
			if !a.Unconfirmed {
				return false
			}
			last, missing := r.MissingCopy(a)
			return missing && last.TopicRemoved
		})
	})
	if err := s.checkNotTakenBack(t.Name, assignments...); err != nil {
		return nil, err
	}
	r, err := s.commit(ctx, id, &storagev1.DeleteTopic{TopicId: uint64(t.ID), Detach: req.GetDetach()})
	if cluster.ReasonOf(err) == cluster.ReasonNotFound {
		err = cluster.NoTopic(req.GetName())
	}
	res := &planev1.DeleteTopicResponse{Revision: uint64(r.Revision), RemovedBeforeRestore: removed}
	if t.ID != 0 {
		res.Topic = wire.TopicToProto(t)
	}
	return res, err
}

// balanceOffByDefault reports whether any node asks for new topics of a store to be exempt from balancing.
func balanceOffByDefault(nodes []cluster.Node, store string) bool {
	return slices.ContainsFunc(nodes, func(n cluster.Node) bool {
		s, _ := n.Keeps(store)
		return s.BalanceOff
	})
}
