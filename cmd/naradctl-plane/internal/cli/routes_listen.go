package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

var errOneService = errors.New("a proxy forwards to one service: name one TOPIC or TOPIC/INDEX")

// parseListeners parses the values of --listen.
func parseListeners(addresses []string) (listeners []router.Listener, _ error) {
	for _, text := range addresses {
		l, err := router.ParseListener(text)
		if err != nil {
			return nil, fmt.Errorf("--listen: %w", err)
		}
		listeners = append(listeners, l)
	}
	return listeners, nil
}

// routedService resolves the only argument, TOPIC or TOPIC/INDEX, to a partition of a store.
func (a *app) routedService(ctx context.Context, args []string) (*planev1.Partition, error) {
	if len(args) != 1 {
		return nil, withCode(codeUsage, errOneService)
	}
	name, suffix, indexed := strings.Cut(args[0], "/")
	m, err := call(ctx, a, clients.DescribeTopic, &planev1.DescribeTopicRequest{Name: name})
	if err != nil {
		return nil, err
	}
	t := m.GetTopic()
	index, err := strconv.ParseUint(suffix, 10, 32)
	switch {
	case t.GetStore() == "":
		err = fmt.Errorf("topic %s is a log, which needs no proxy: every agent serves its clients", name)
	case !indexed && t.GetPartitions() > 1:
		err = fmt.Errorf("topic %s has %d partitions: name one, such as %[1]s/0", name, t.GetPartitions())
	case indexed && (err != nil || index >= uint64(t.GetPartitions())):
		err = fmt.Errorf("topic %s has no partition %q: its partitions are 0 to %d", name, suffix, t.GetPartitions()-1)
	default:
		return &planev1.Partition{Topic: name, TopicId: t.GetTopicId(), Index: uint32(index)}, nil
	}
	return nil, withCode(codeUsage, err)
}
