package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"net/url"
	"strconv"
	"sync"

	"github.com/naradctl/naradctl-plane/client"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// portOffset leads from an agent's port to the port of the service beside it. The cluster knows only the agent's.
const portOffset = 1000

// Routes is a local copy of one topic's owners. It is safe for concurrent use.
type Routes struct {
	Topic string

	mu          sync.Mutex
	partitions  uint32                         // zero while the topic does not exist
	agents      map[string]string              // addresses by node ID; nil until the first event
	assignments map[uint32]*planev1.Assignment // by partition index
}

// Follow keeps the routes current until ctx ends or the cluster refuses the watch. The watch reconnects automatically.
func (r *Routes) Follow(ctx context.Context, plane *client.Client) error {
	for event, err := range plane.WatchRoutes(ctx, client.WatchOptions{Topics: []string{r.Topic}}) {
		if err != nil {
			return fmt.Errorf("watch the routes: %w", err)
		}
		r.apply(event)
	}
	return nil
}

func (r *Routes) apply(event client.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if event.Reset {
		r.partitions, r.agents, r.assignments = 0, map[string]string{}, map[uint32]*planev1.Assignment{}
	}
	for _, change := range event.Changes {
		switch c := change.GetChange().(type) {
		case *planev1.Change_Node:
			r.agents[c.Node.GetNodeId()] = c.Node.GetAddress()
		case *planev1.Change_NodeRemoved:
			delete(r.agents, c.NodeRemoved)
		case *planev1.Change_Topic:
			r.partitions = c.Topic.GetPartitions()
		case *planev1.Change_TopicRemoved:
			r.partitions = 0
			clear(r.assignments)
		case *planev1.Change_Assignment:
			r.assignments[c.Assignment.GetPartition().GetIndex()] = c.Assignment
		}
	}
}

// URL returns where a key is served, or the reason why the caller must wait.
func (r *Routes) URL(key string) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.agents == nil {
		return "", errors.New("no controller has answered")
	}
	if r.partitions == 0 {
		return "", fmt.Errorf("topic %s does not exist", r.Topic)
	}
	index := crc32.ChecksumIEEE([]byte(key)) % r.partitions
	assignment := r.assignments[index]
	if !assignment.GetOpened() {
		return "", fmt.Errorf("partition %s/%d is not open", r.Topic, index)
	}
	service, err := serviceAddress(r.agents[assignment.GetOwner()])
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("http://%s/%s/%d?key=%s", service, r.Topic, index, url.QueryEscape(key)), nil
}

func serviceAddress(agent string) (string, error) {
	host, port, err := net.SplitHostPort(agent)
	if err != nil {
		return "", err
	}
	number, err := strconv.Atoi(port)
	return net.JoinHostPort(host, strconv.Itoa(number+portOffset)), err
}
