package cluster_test

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// An agent misses that two topics are deleted and created again, starts without controllers, and acknowledges records
// for a partition that it owned and for one that it did not. It also does so for a topic that is deleted only later.
func TestOfflineWritesOutliveAnEarlierDeletion(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.pause()
	controller, agent, other := e.cluster.Controllers[0], e.cluster.Agents[0], e.cluster.Agents[1]
	for topic, owner := range map[string]string{"owned": agent.Name, "queued": other.Name, "later": agent.Name} {
		e.create(topic, 1)
		if e.assignment(topic, 0).GetOwner() != owner {
			e.move(topic, 0, owner)
		}
		e.does("produce", topic, "--agent", agent.Address, "old")
	}
	e.awaitOK()
	e.must(agent.Stop(time.Minute))
	for _, topic := range []string{"owned", "queued"} {
		e.does("topic", "delete", topic, "--yes")
		e.does("topic", "create", topic, "--partitions", "1")
	}
	e.must(controller.Stop(time.Minute))
	e.must(agent.Start())
	for _, topic := range []string{"owned", "queued", "later"} {
		e.until("the agent acknowledges a record of "+topic, func() error {
			value := map[bool]string{true: numberedValues(0, 1)[0], false: "new"}[topic == "owned"]
			out, code := e.cli("produce", topic, "--agent", agent.Address, value)
			return harness.Check(code == 0, "%s", out)
		})
	}
	e.until("the record is on disk", func() error { return harness.Check(e.storesNumbered(agent), "it is not") })
	e.must(agent.Kill())
	e.starts(controller, agent)

	later := e.assignment("later", 0).GetPartition().GetTopicId()
	inLog, inQueue := e.problem("orphaned", "of owned/0"), e.problem("orphaned", "of queued/0")
	e.mentions(inQueue.GetText(), "in the ingress queue")
	e.mentions(inLog.GetText(), "out of contact with the controllers")
	e.does("topic", "delete", "later", "--yes")
	e.until("the data of the topic that was deleted later is gone", func() error {
		out := e.does("cluster", "events")
		return harness.Check(deletedLater.MatchString(out), "%s", out)
	})
	e.disappears(agent.Partition(later, 0))
	if !e.storesNumbered(agent) || e.members()[agent.Name].GetIngressRecords() == 0 {
		t.Fatal("acknowledged records were deleted")
	}
	e.follow(inLog.next() + " --yes")
	e.follow(inQueue.next() + " --yes")
	// The record of the owned partition may be in the queue as well.
	e.until("no orphan is left", func() error {
		for _, f := range e.status().GetFindings() {
			if f.GetCause() == "orphaned" {
				out, _ := e.cli(append(strings.Fields(f.GetNextCommand())[1:], "--yes")...)
				return errors.New(out)
			}
		}
		return nil
	})
	inLog.resolved()
	inQueue.resolved()
	e.until("the data is deleted", func() error { return harness.Check(!e.storesNumbered(agent), "it is not") })
	// Both new topics are on the other agent if the leader had already noticed the stopped agent's silence.
	e.does("cluster", "rebalance", "resume")
	e.awaitOK()
}

var deletedLater = regexp.MustCompile(`copy deleted.*topic later was deleted`)
