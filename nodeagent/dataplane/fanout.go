package dataplane

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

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
	owners, left := map[cluster.NodeID][]Route{}, int(topic.Partitions)
	for _, r := range s.router.Routes(topic.ID) {
		owners[r.Owner] = append(owners[r.Owner], r)
		left--
	}
	if left > 0 {
		unavailable = append(unavailable, fmt.Sprintf("%d partitions have no known owner", left))
	}
	var mu sync.Mutex
	covered := map[uint32]bool{}
	var reporting []cluster.NodeID // owners that listed what they covered; older agents do not
	each(maps.All(owners), func(id cluster.NodeID, routes []Route) {
		answer, err := askOneOwner(ctx, s, timeout, routes[0], ask)
		mu.Lock()
		defer mu.Unlock()
		answers = append(answers, answer)
		if err != nil {
			unavailable = append(unavailable, err.Error())
		} else if answer.GetCovered() != nil {
			reporting = append(reporting, id)
		}
		for _, index := range answer.GetCovered().GetIndexes() {
			covered[index] = true
		}
	})
	for _, id := range reporting {
		var missed []string
		for _, r := range owners[id] {
			if !covered[r.Partition.Index] {
				missed = append(missed, cluster.FormatPartition(name, r.Partition.Index))
			}
		}
		if more := len(missed) - maxNamedPartitions; more > 0 {
			missed = append(missed[:maxNamedPartitions], fmt.Sprintf("%d more", more))
		}
		if len(missed) > 0 {
			unavailable = append(unavailable,
				fmt.Sprintf("%s does not serve %s now", id, english.WordSeries(missed, "and")))
		}
	}
	slices.Sort(unavailable)
	return answers, unavailable, nil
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
	switch {
	case err == nil:
		return answer, nil
	case p.local || cluster.AsError(err) != nil:
		return answer, fmt.Errorf("%s: %w", route.Owner, err)
	}
	return answer, fmt.Errorf("%s does not answer, or its version does not support this request: %w", route.Owner, err)
}
