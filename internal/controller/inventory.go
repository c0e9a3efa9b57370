package controller

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	defaultPageSize = 100
	maxPageSize     = 1000
)

// page counts the matches of a listing and selects a window of them.
type page struct{ offset, limit, total uint32 }

func (p *page) validate() error {
	if p.limit > maxPageSize {
		return cluster.Invalid("limit", "must be at most %d, is %d", maxPageSize, p.limit)
	}
	return nil
}

// next counts one match and reports whether it is on the page.
func (p *page) next() bool {
	p.total++
	return p.total > p.offset && p.total-p.offset <= cmp.Or(p.limit, defaultPageSize)
}

// ListPartitions returns one page of partitions with their sizes.
func (s *StatusService) ListPartitions(
	ctx context.Context, req *planev1.ListPartitionsRequest,
) (*planev1.ListPartitionsResponse, error) {
	p := page{offset: req.GetOffset(), limit: req.GetLimit()}
	err := s.Confirm(ctx, p.validate())
	if err != nil {
		return nil, err
	}
	owner := cluster.NodeID(req.GetNodeId())
	var state snapshot.State
	s.machine.Read(func(r fsm.Reader) {
		topic, oneTopic := r.TopicByName(req.GetTopic())
		if !oneTopic && req.GetTopic() != "" {
			err = cluster.NoTopic(req.GetTopic())
			return
		}
		state = snapshot.Summary(r)
		for a := range r.Assignments() {
			if (!oneTopic || a.Partition.Topic == topic.ID) && (owner == "" || a.Owner == owner) && p.next() {
				state.Assignments = append(state.Assignments, a)
			}
		}
	})
	if err != nil {
		return nil, err
	}
	sizes := s.snapshot(state).Live.Sizes
	res := &planev1.ListPartitionsResponse{Total: p.total}
	for _, a := range state.Assignments {
		res.Partitions = append(res.Partitions, &planev1.PartitionSummary{
			Assignment: report.Assignment(a, state.Topics[a.Partition.Topic].Name), Bytes: uint64(sizes[a.Partition]),
		})
	}
	return res, nil
}

// ListTopicSummaries returns one page of topics with totals over their partitions.
func (s *StatusService) ListTopicSummaries(
	ctx context.Context, req *planev1.ListTopicSummariesRequest,
) (*planev1.ListTopicSummariesResponse, error) {
	p := page{offset: req.GetOffset(), limit: req.GetLimit()}
	if err := s.Confirm(ctx, p.validate()); err != nil {
		return nil, err
	}
	var state snapshot.State
	var topics []*planev1.Topic
	byName := func(a, b cluster.Topic) int { return cmp.Compare(a.Name, b.Name) }
	s.machine.Read(func(r fsm.Reader) {
		state = snapshot.Summary(r)
		for _, t := range slices.SortedFunc(maps.Values(state.Topics), byName) {
			if strings.HasPrefix(t.Name, req.GetPrefix()) && p.next() {
				topics = append(topics, topicToProto(r, t))
			}
		}
		byID := func(a, b *planev1.Topic) int { return cmp.Compare(a.GetTopicId(), b.GetTopicId()) }
		for _, t := range slices.SortedFunc(slices.Values(topics), byID) {
			state.Assignments = append(state.Assignments, r.TopicAssignments(cluster.TopicID(t.GetTopicId()))...)
		}
	})
	summaries := report.TopicSummaries(s.snapshot(state), topics)
	return &planev1.ListTopicSummariesResponse{Topics: summaries, Total: p.total}, nil
}
