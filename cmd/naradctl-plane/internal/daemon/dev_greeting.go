package daemon

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/config"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// agentsReady bounds the wait for readiness.
	agentsReady = 10 * time.Second
	// driversReady bounds the wait for drivers that were started together with the cluster. It covers an agent's
	// second call of its driver, and the heartbeat that reports the answer.
	driversReady = 5 * time.Second
	readyPoll    = 20 * time.Millisecond
)

// devMembers holds the cluster's nodes by name, including those that run in other processes.
type devMembers map[string]*planev1.Node

// refresh lists the nodes again, and retries until ctx ends.
func (m devMembers) refresh(ctx context.Context, c *client.Client) {
	list, err := c.Cluster().ListMembers(ctx, &planev1.ListMembersRequest{})
	for err != nil && backoff.Sleep(ctx, readyPoll) {
		list, err = c.Cluster().ListMembers(ctx, &planev1.ListMembersRequest{})
	}
	for _, member := range list.GetMembers() {
		m[member.GetNode().GetNodeId()] = member.GetNode()
	}
}

// silentStores returns the stores of a running agent whose drivers have not answered.
func (m devMembers) silentStores(a *devAgent) []config.Store {
	return slices.DeleteFunc(a.cfg.ParseStores(), func(s config.Store) bool {
		reported := slices.ContainsFunc(m[a.name].GetStores(), func(have *planev1.NodeStore) bool {
			return have.GetName() == s.Name
		})
		_, answers := a.directories[s.Name].Fits() // the report may be from an earlier run
		return a.stopped.Load() || reported && answers
	})
}

// awaitAgents waits until the agents accept records and have reported their stores, so that the commands in the
// greeting work immediately. A node whose drain continues from an earlier run may never accept records.
func (d *dev) awaitAgents(ctx context.Context, c *client.Client) devMembers {
	ctx, cancel := context.WithTimeout(ctx, agentsReady)
	defer cancel()
	members := devMembers{}
	members.refresh(ctx, c)
	for _, a := range d.agents {
		for !members[a.name].GetDraining() && !a.stopped.Load() && len(a.agent.Ready()) > 0 &&
			backoff.Sleep(ctx, readyPoll) {
		}
	}
	ctx, cancel = context.WithTimeout(ctx, driversReady)
	defer cancel()
	for _, a := range d.agents {
		for len(members.silentStores(a)) > 0 && backoff.Sleep(ctx, readyPoll) {
			members.refresh(ctx, c)
		}
	}
	return members
}

// missingParts describes each driver, store and node that the cluster needs but lacks, with the remedy.
func (d *dev) missingParts(members devMembers, topics []*planev1.Topic) (missing []string) {
	others := maps.Clone(members)
	for _, a := range d.agents {
		delete(others, a.name)
		for _, s := range members.silentStores(a) {
			missing = append(missing, fmt.Sprintf("%s gets no answer from the driver of store %s at %s, "+
				"and keeps trying: start or repair the driver.", a.name, s.Name, s.Address))
		}
	}
	for _, t := range topics {
		if slices.ContainsFunc(d.agents, func(a *devAgent) bool { return a.lacksStore(t.GetStore()) }) {
			missing = append(missing, fmt.Sprintf(
				"Topic %s needs the store %s: restart dev with the --stores of the earlier run.",
				t.GetName(), t.GetStore()))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(others)) {
		if conn, err := net.DialTimeout("tcp", others[name].GetAddress(), time.Second); err == nil {
			conn.Close()
			continue
		}
		remedy := "start its agent again, with the same command and in the same directory"
		if _, err := os.Stat(filepath.Join(d.DataDir, name)); err == nil && strings.HasPrefix(name, "node-") {
			remedy = "restart dev with --agents " + strings.TrimPrefix(name, "node-")
		}
		missing = append(missing, fmt.Sprintf("%s is not running, so its partitions are unavailable: %s.",
			name, remedy))
	}
	return missing
}

// lacksStore reports whether an earlier run gave the agent a store that this run does not.
func (a *devAgent) lacksStore(name string) bool {
	return a.directories[name] == nil &&
		slices.ContainsFunc(a.knownStoreDirs, func(dir string) bool { return filepath.Base(dir) == name })
}

// listTopics returns the topics, or none if the controllers do not answer.
func listTopics(ctx context.Context, c *client.Client) []*planev1.Topic {
	ctx, cancel := context.WithTimeout(ctx, agentsReady)
	defer cancel()
	list, _ := c.Topics().ListTopics(ctx, &planev1.ListTopicsRequest{})
	return list.GetTopics()
}

// greet prints the daemons, and then either what is missing or commands that work in the cluster's current state.
func (d *dev) greet(ctx context.Context, c *client.Client, members devMembers) {
	topics := listTopics(ctx, c)
	for i, a := range d.addresses {
		d.announce("controller ctl-%d listening on %s", i+1, a)
	}
	var staying []string
	for _, a := range d.agents {
		switch {
		case a.stopped.Load():
		case members[a.name].GetDraining():
			d.announce("agent %s listening on %s; its decommission continues", a.name, a.address)
		default:
			d.announce("agent %s listening on %s", a.name, a.address)
			staying = append(staying, a.name)
		}
	}
	text := "Ready. In another terminal:\n\n" + d.suggestions(staying, d.hasOutsideReceiver(members), topics)
	if missing := d.missingParts(members, topics); len(missing) > 0 {
		text = "Ready, but the cluster is incomplete:\n\n  " + strings.Join(missing, "\n  ") +
			"\n\nTo start afresh instead, run dev in an empty directory or with another --data-dir.\n"
	}
	d.announce("\n%sPress Ctrl-C to stop. The data is kept in %s.", text, d.DataDir)
}

// hasOutsideReceiver reports whether a node that runs in another process can take the partitions of a leaving agent.
func (d *dev) hasOutsideReceiver(members devMembers) bool {
	for name, node := range members {
		if !node.GetDraining() && !slices.ContainsFunc(d.agents, func(a *devAgent) bool { return a.name == name }) {
			return true
		}
	}
	return false
}

// suggestions returns a tour of the first store in --stores, or else of the log. staying lists the agents that are not
// draining.
func (d *dev) suggestions(staying []string, outsideReceiver bool, topics []*planev1.Topic) string {
	var addr, commands, hint string
	if d.addresses[0] != "127.0.0.1:7400" {
		addr = " --addr " + strings.Join(d.addresses, ",")
	}
	suggest := func(before, command, after string) {
		commands += "  " + before + program() + " " + command + addr + after + "\n"
	}
	create := func(topic, flags string) {
		if !slices.ContainsFunc(topics, func(t *planev1.Topic) bool { return t.GetName() == topic }) {
			suggest("", "topic create "+topic+flags+" --partitions 6", "")
		}
	}
	stores := d.base.Agent.ParseStores()
	if len(stores) > 0 {
		create("users", " --store "+stores[0].Name)
		suggest("", "routes users", "")
	} else {
		create("orders", "")
		suggest("seq 100000 | ", "produce orders", "")
	}
	switch {
	case len(staying) > 1, len(staying) == 1 && outsideReceiver:
		// The last node leaves, so that port 7500 serves for as long as possible.
		suggest("", "cluster decommission "+staying[len(staying)-1]+" --wait --yes", "")
	case !outsideReceiver: // otherwise the next agent's name may be taken
		hint = fmt.Sprintf("A decommission needs another node: restart with --agents %d.\n", d.Agents+1)
	}
	suggest("", "cluster moves --history", "")
	if len(stores) == 0 {
		suggest("", "consume orders --group me --ack", " | wc -l")
	}
	return commands + "\n" + hint
}

// program returns the name that the binary was invoked with, so that printed commands can be pasted.
func program() string {
	if name := os.Args[0]; strings.HasSuffix(name, "naradctl-plane") && !strings.ContainsAny(name, " \t'\"") {
		return name
	}
	return "naradctl-plane"
}
