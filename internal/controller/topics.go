package controller

import (
	"cmp"
	"context"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/planner"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// placeAttempts bounds how often a placement is made anew because the state changed under it.
const placeAttempts = 3

// CreateTopic places a topic's partitions by the planner's rules and creates it in one entry. Errors:
// ReasonInvalid, ReasonAlreadyExists, ReasonNotFound for the parent, ReasonBlocked when no node may receive.
func (c *Controller) CreateTopic(ctx context.Context, req *planev1.CreateTopicRequest) (*planev1.CreateTopicResponse, error) {
	id, bad := requestID(ctx, req)
	if err := cmp.Or(checkTopic(req), bad); err != nil {
		return nil, err
	}
	if err := c.lock(ctx); err != nil {
		return nil, err
	}
	defer c.unlock()
	for attempt := 1; ; attempt++ {
		// A fresh leader places only after its own term's first entry is applied.
		if err := c.Confirm(ctx); err != nil {
			return nil, err
		}
		owners, err := c.place(ctx, req)
		if err != nil {
			return nil, err
		}
		r, err := c.do(ctx, id, &storagev1.CreateTopic{
			Name: req.GetName(), Parent: req.GetParent(), RetentionNanos: int64(req.GetRetention().AsDuration()), Owners: owners,
			Store: storeName(req.GetStore()), Follows: req.GetFollow(),
		})
		if r.Err != nil && r.Err.Reason == cluster.ReasonBlocked && attempt < placeAttempts {
			continue // a node that was placed on died or began to drain before the entry was applied
		}
		if err != nil {
			return nil, err
		}
		var t cluster.Topic
		var ok bool
		c.machine.Read(func(rd fsm.Reader) { t, ok = rd.Topic(cluster.TopicID(r.Value)) })
		if !ok {
			return nil, cluster.NotFound("topic %s was created and deleted again", req.GetName())
		}
		m := wire.TopicToProto(t)
		m.Parent = req.GetParent()
		return &planev1.CreateTopicResponse{Revision: uint64(r.Revision), Topic: m}, nil
	}
}

// storeName is how records call a store: the log has no name there.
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
	if d := req.GetRetention(); d != nil {
		if err := d.CheckValid(); err != nil {
			return cluster.Invalid("retention", "%v", err)
		}
		if d.AsDuration() < 0 {
			return cluster.Invalid("retention", "must not be negative, is %s", d.AsDuration())
		}
	}
	return nil
}

// place returns the owner of each partition.
func (c *Controller) place(ctx context.Context, topic *planev1.CreateTopicRequest) ([]string, error) {
	w, now := c.readSummary(), c.now()
	var parentID cluster.TopicID
	for _, t := range w.Topics {
		if t.Name == topic.GetParent() {
			parentID = t.ID
		}
	}
	if topic.GetParent() != "" && parentID == 0 {
		e := cluster.NoTopic(topic.GetParent())
		e.Message = "parent " + e.Message
		return nil, e
	}
	if topic.GetFollow() {
		if err := c.checkFollowers(w); err != nil {
			return nil, err
		}
	}
	c.awaitDials(ctx, w.Nodes)
	c.live.Sync(w.Nodes, now)
	if err := c.follow(w, now); err != nil {
		return nil, err
	}
	ids, err := c.board.planner.Place(planner.LimitsOf(w.Settings), planner.Request{
		Count: int(topic.GetPartitions()), Parent: parentID, Store: storesOf(w.Nodes).commonKind(storeName(topic.GetStore())), OnSettling: true,
	})
	return cluster.Names[string](ids), err
}

// ListTopics answers on any controller.
func (c *Controller) ListTopics(ctx context.Context, _ *planev1.ListTopicsRequest) (*planev1.ListTopicsResponse, error) {
	if err := c.Barrier(ctx); err != nil {
		return nil, err
	}
	res := &planev1.ListTopicsResponse{}
	c.machine.Read(func(r fsm.Reader) {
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

// DescribeTopic says where a topic's partitions are, and which topics follow which.
func (c *Controller) DescribeTopic(ctx context.Context, req *planev1.DescribeTopicRequest) (*planev1.DescribeTopicResponse, error) {
	if err := c.Confirm(ctx, cluster.ValidateTopicName(req.GetName())); err != nil {
		return nil, err
	}
	res := &planev1.DescribeTopicResponse{}
	var w snapshot.State
	c.machine.Read(func(r fsm.Reader) {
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
	for _, f := range report.Followers(c.snapshot(w)) {
		switch req.GetName() {
		case f.Topic:
			res.Following = f.Following
		case f.Parent:
			res.Followers = append(res.Followers, f.Following)
		}
	}
	return res, nil
}

// DeleteTopic ends a topic and its moves. One that is not there still asks the state machine: it may remember this very request. Topic
// zero never exists.
func (c *Controller) DeleteTopic(ctx context.Context, req *planev1.DeleteTopicRequest) (*planev1.DeleteTopicResponse, error) {
	id, bad := requestID(ctx, req)
	if err := c.Confirm(ctx, cluster.ValidateTopicName(req.GetName()), bad); err != nil {
		return nil, err
	}
	var t cluster.Topic
	c.machine.Read(func(r fsm.Reader) { t, _ = r.TopicByName(req.GetName()) })
	r, err := c.do(ctx, id, &storagev1.DeleteTopic{TopicId: uint64(t.ID), Detach: req.GetDetach()})
	if cluster.ReasonOf(err) == cluster.ReasonNotFound {
		err = cluster.NoTopic(req.GetName())
	}
	res := &planev1.DeleteTopicResponse{Revision: uint64(r.Revision)}
	if t.ID != 0 {
		res.Topic = wire.TopicToProto(t)
	}
	return res, err
}
