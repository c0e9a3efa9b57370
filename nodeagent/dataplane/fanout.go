package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// maxNamedPartitions bounds the partitions that one message names.
const maxNamedPartitions = 10

// ownerAnswer is an owner's response for the partitions of a topic that it has open.
type ownerAnswer interface {
	GetCovered() *nodev1.PartitionIndexes
}

// askOwners calls ask for each owner of a topic's partitions. It returns all responses, including those that came with
// an error. Every partition is either covered by a response or accounted for by a message in unavailable.
func askOwners[A ownerAnswer](
	ctx context.Context, s *Service, timeout time.Duration, name string,
	ask func(context.Context, cluster.TopicID, *peer) (A, error),
) (answers []A, unavailable []string, err error) {
	if err := cluster.ValidateTopicName(name); err != nil {
		return nil, nil, err
	}
	topic, err := s.router.Await(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	round := askRound(ctx, s, timeout, topic, nil, ask)
	unavailable = append(round.failures, describeMissed(name, round.missed)...)
	slices.Sort(unavailable)
	return round.answers, unavailable, nil
}

// ownersRound is the result of asking each owner once.
type ownersRound[A ownerAnswer] struct {
	answers []A
	// failures describes the owners that are unknown or did not answer.
	failures []string
	// missed has the partitions that no answer covers although their owner gave one, as during a handoff.
	missed []Route
}

// selection returns a filter that accepts the partitions with the given indexes, or all partitions if indexes is empty.
func selection(indexes []uint32) func(cluster.PartitionID) bool {
	set := make(map[uint32]bool, len(indexes))
	for _, i := range indexes {
		set[i] = true
	}
	return func(p cluster.PartitionID) bool { return len(set) == 0 || set[p.Index] }
}

// askRound calls ask for each owner of a selection of a topic's partitions.
func askRound[A ownerAnswer](
	ctx context.Context, s *Service, timeout time.Duration, topic cluster.Topic, indexes []uint32,
	ask func(context.Context, cluster.TopicID, *peer) (A, error),
) (round ownersRound[A]) {
	wanted := selection(indexes)
	owners, left := map[cluster.NodeID][]Route{}, cmp.Or(len(indexes), int(topic.Partitions))
	for _, r := range s.router.Routes(topic.ID) {
		if wanted(r.Partition) {
			owners[r.Owner] = append(owners[r.Owner], r)
			left--
		}
	}
	if left > 0 {
		round.failures = append(round.failures, fmt.Sprintf("%d partitions have no known owner", left))
	}
	var mu sync.Mutex
	covered := map[uint32]bool{}
	each(maps.All(owners), func(_ cluster.NodeID, routes []Route) {
		answer, err := askOneOwner(ctx, s, timeout, routes[0], ask)
		mu.Lock()
		defer mu.Unlock()
		round.answers = append(round.answers, answer)
		if err != nil {
			round.failures = append(round.failures, err.Error())
		} else if answer.GetCovered() != nil { // older agents do not list what they covered
			round.missed = append(round.missed, routes...)
		}
		for _, index := range answer.GetCovered().GetIndexes() {
			covered[index] = true
		}
	})
	round.missed = slices.DeleteFunc(round.missed, func(r Route) bool { return covered[r.Partition.Index] })
	return round
}

// describeMissed returns a message for each owner of the missed partitions of a topic.
func describeMissed(topic string, missed []Route) (messages []string) {
	byOwner := map[cluster.NodeID][]string{}
	for _, r := range missed {
		byOwner[r.Owner] = append(byOwner[r.Owner], cluster.FormatPartition(topic, r.Partition.Index))
	}
	for id, names := range byOwner {
		if more := len(names) - maxNamedPartitions; more > 0 {
			names = append(names[:maxNamedPartitions], fmt.Sprintf("%d more", more))
		}
		messages = append(messages, fmt.Sprintf("%s does not serve %s now", id, english.WordSeries(names, "and")))
	}
	return messages
}

// askOneOwner calls ask for the owner of a route. Its error names the owner.
func askOneOwner[A any](
	ctx context.Context, s *Service, timeout time.Duration, route Route,
	ask func(context.Context, cluster.TopicID, *peer) (A, error),
) (answer A, err error) {
	p := s.peers.to(route)
	if !p.local && !route.Alive {
		return answer, fmt.Errorf("%s is dead", route.Owner)
	}
	err = p.call(ctx, timeout, func(ctx context.Context) (err error) {
		answer, err = ask(ctx, route.Partition.Topic, p)
		return err
	})
	remote, _ := errors.AsType[*connect.Error](err)
	switch {
	case err == nil:
		return answer, nil
	case p.local || cluster.AsError(err) != nil:
		return answer, fmt.Errorf("%s: %w", route.Owner, err)
	case remote != nil && remote.IsRemote() && !isNoResponse(err) && remote.Code() != connect.CodeUnimplemented:
		return answer, fmt.Errorf("%s refuses: %w", route.Owner, err)
	}
	return answer, fmt.Errorf("%s does not answer, or its version does not support this request: %w", route.Owner, err)
}
