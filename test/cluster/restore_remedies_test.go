package cluster_test

import (
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// A backup lists the addresses of the live cluster's agents. A controller that is restored from it must not invite
// them, because an agent without a lease would follow, and could not return.
func TestRestoredControllersInviteNoAgents(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	agent, file := e.cluster.Agents[0], e.snapshot()
	e.must(agent.Kill())
	e.loseControllers()

	// The test listens in the agent's place, to see what the agent would be told.
	listener, err := net.Listen("tcp", agent.Listen)
	e.must(err)
	invitations := make(chan string, 1)
	server := &http.Server{ReadHeaderTimeout: time.Minute}
	server.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" {
			select {
			case invitations <- r.Header.Get("Naradplane-Controllers"):
			default:
			}
		}
	})
	go func() { _ = server.Serve(listener) }() // ends with Close
	defer server.Close()

	e.restore(file)
	select {
	case addresses := <-invitations:
		if addresses != "" {
			t.Errorf("a node that has not reported since the restore is invited to %s", addresses)
		}
	case <-e.ctx.Done():
		t.Fatal("the restored controller did not dial the agent")
	}
}

// A partition moved to a node that the backup does not know and that is lost. The operator chooses the source's copy.
func TestAdoptedSourceCopyIsServedAgain(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.does("cluster", "settings", "set", "reclaim_after=1h")
	e.pause()
	e.create("orders", 1)
	source := e.cluster.Agents[0]
	e.numbered("orders", source, 0, 10)
	file := e.snapshot()
	e.must2(e.cluster.AddAgent(e.ctx, "agent-2"))
	e.move("orders", 0, "agent-2")
	e.must(e.cluster.Process("agent-2").Kill())
	e.disaster(file)

	e.problem("unconfirmed", "have not reported: none").run().resolved()
	e.numbered("orders", source, 10, 20)
	e.hasNumbered("orders", 20)
	e.awaitOK()
}

// The topic was deleted after the backup, and its copy is still in quarantine.
func TestQuarantinedCopyIsSalvagedAfterARestore(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.does("cluster", "settings", "set", "reclaim_after=1h")
	e.create("orders", 1)
	owner := e.cluster.Agents[0]
	e.numbered("orders", owner, 0, 10)
	file := e.snapshot()
	e.does("topic", "delete", "orders")
	e.until("the copy is quarantined", func() error {
		return harness.Check(strings.Contains(owner.LogTail(4000), "copy quarantined"), "it is not")
	})
	e.disaster(file)

	e.problem("unconfirmed", "no node has reported a copy").run().resolved()
	missing := e.problem("open_failed", "has no copy")
	e.follow(missing.next() + " --accept-loss")
	missing.resolved()
	e.does("cluster", "partition", "adopt", "orders/0", "--from", owner.Name)
	e.says(numberedValues(9, 10)[0], "topic", "peek", "orders")
}

// A service leaves a node that then stays down while its topic is released or deleted. The backup predates all of it.
func TestRestoreDoesNotRestartTheOldCopyOfARemovedService(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ replaced, released bool }{
		"moved and released":    {false, true},
		"replaced and released": {true, true},
		"replaced and deleted":  {true, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := start(t, 1, 0, patient...)
			e.does("cluster", "settings", "set", "reclaim_adopted_after=1h")
			old, current := newRedis(t), newRedis(t)
			t.Cleanup(e.cluster.KillAll) // before the servers stop, or an agent would restart them
			old.begin()
			source := e.host("agent-1", "redis", old)
			e.host("agent-2", "redis", current)
			e.does("store", "adopt", "shop", "--store", "redis", "--node", "agent-1", "--dir", old.dir)
			e.confirmed("shop")
			backup := e.snapshot()
			if c.replaced {
				e.must(errors.Join(source.Kill(), old.Stop()))
				e.until("the service is replaced", func() error {
					out, code := e.cli("store", "replace", "shop/0", "--node", "agent-2", "--fresh", "--yes")
					return harness.Check(code == 0, "%s", out)
				})
				e.moved("shop", 0, "agent-2")
			} else {
				e.move("shop", 0, "agent-2")
				e.must(source.Kill())
			}
			e.must2(current.call(e.ctx, "set", "key", "kept"))
			if c.released {
				e.does("store", "release", "shop")
			} else {
				e.does("topic", "delete", "shop")
			}
			e.until("agent-2 has seen the removal", func() error {
				return harness.Check(strings.Contains(e.cluster.Process("agent-2").LogTail(8000), "copy quarantined"),
					"it has not")
			})
			e.disaster(backup)
			e.starts(source)
			e.until("both nodes have reported", func() error {
				members := e.members()
				waiting := members["agent-1"].GetNode().GetUnclaimed() || members["agent-2"].GetNode().GetUnclaimed()
				return harness.Check(len(members) == 2 && !waiting, "%v", members)
			})

			removed := e.problem("unconfirmed", "deleted or released after the backup, when agent-2 served it")
			e.says("no owner is confirmed", "cluster", "partition", "copies", "--from", "agent-1")
			if c.released {
				if out := e.follow(removed.next()); !strings.Contains(out, "a released service keeps running") {
					t.Errorf("the second deletion prints: %s", out)
				}
			} else { // the deletion was a mistake
				var list planev1.ListCopiesResponse
				e.says("this copy is quarantined", "cluster", "partition", "copies", "--from", "agent-2")
				listed := e.does("cluster", "partition", "copies", "--from", "agent-2", "-o", "json")
				e.must(protojson.Unmarshal([]byte(listed), &list))
				removed.next()
				e.does("store", "replace", "shop/0", "--node", "agent-2", "--dir", list.GetCopies()[0].GetDirectory(),
					"--yes")
				e.moved("shop", 0, "agent-2")
			}
			removed.resolved()
			if _, err := old.call(e.ctx, "ping"); err == nil {
				t.Error("the old copy was started")
			}
			if got, err := current.call(e.ctx, "get", "key"); err != nil || !strings.Contains(got, "kept") {
				t.Errorf("the service answers %q, %v", got, err)
			}
		})
	}
}

// A log has moved, and its owner starts without its files after a restore. The source still has its old copy.
func TestRestoreWaitsForTheOwnersDisk(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.does("cluster", "settings", "set", "reclaim_after=1h")
	e.pause()
	e.create("orders", 1)
	source, owner := e.ownerAndOther("orders")
	e.numbered("orders", source, 0, 10)
	backup := e.snapshot() // it lacks the move, so only the owner knows that it has served the partition
	e.move("orders", 0, owner.Name)
	e.numbered("orders", owner, 10, 20)
	e.hasNumbered("orders", 20)
	e.must(owner.Stop(time.Minute))
	logs, hidden := filepath.Join(e.cluster.Dir, owner.Name, "store"), filepath.Join(e.cluster.Dir, "hidden")
	e.must(os.Rename(logs, hidden))
	e.disaster(backup)
	e.starts(owner)

	missing := e.problem("unconfirmed", owner.Name+" served it last")
	e.must(errors.Join(owner.Kill(), os.RemoveAll(logs), os.Rename(hidden, logs)))
	if next := missing.next(); !strings.Contains(next, "restart") {
		t.Errorf("the next command is %q, want a restart of the agent", next)
	}
	e.starts(owner)
	missing.resolved()
	e.numbered("orders", owner, 20, 30)
	e.hasNumbered("orders", 30)
	e.awaitOK()
}

// The log has moved twice since the backup, and both old copies exist. The owner reports first, so no claim proves that
// it descends from them.
func TestRestoreDoesNotDuplicateOldCopies(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 3, patient...)
	e.does("cluster", "settings", "set", "reclaim_after=1h")
	e.pause()
	topic := e.create("orders", 1)
	first, _ := e.ownerAndOther("orders")
	backup := e.snapshot()
	e.numbered("orders", first, 0, 10)
	sources := []*harness.Process{first}
	for _, next := range e.cluster.Agents {
		if next != first {
			e.move("orders", 0, next.Name)
			e.numbered("orders", next, 10*len(sources), 10*len(sources)+10)
			sources = append(sources, next)
		}
	}
	owner, sources := sources[2], sources[:2]
	e.hasNumbered("orders", 30)
	e.must(errors.Join(sources[0].Kill(), sources[1].Kill()))
	e.disaster(backup)
	e.moved("orders", 0, owner.Name)
	e.does("cluster", "settings", "set", "reclaim_after=0s")
	e.starts(sources[0])
	e.starts(sources[1])
	e.reclaimed(topic, 0)
	e.numbered("orders", sources[0], 30, 31) // each follows any records that its node has queued
	e.hasNumbered("orders", 31)
	e.numbered("orders", sources[1], 31, 32)
	e.hasNumbered("orders", 32)
	e.says("no quarantined copies", "cluster", "partition", "copies")
	e.awaitOK()
}

// The destination learned of its flip and died before it opened the copy. The backup knows nothing of the move.
func TestRestoreConfirmsADestinationThatDiedAfterItsFlip(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.pause()
	topic := e.topic("orders", 1)
	source, destination := e.ownerAndOther("orders")
	e.numbered("orders", source, 0, 10)
	file := e.snapshot()
	flipped := e.arm(destination.Name, faults.MoveFlipped, "block", 0)
	e.begin("orders", 0, destination.Name)
	e.struck(flipped)
	e.must(destination.Kill())
	e.disaster(file)
	e.starts(destination)

	e.confirmed("orders")
	if owner := e.assignment("orders", 0).GetOwner(); owner != destination.Name {
		t.Fatalf("%s is the owner, although %s has opened a newer copy", owner, destination.Name)
	}
	e.numbered("orders", destination, 10, 20)
	e.reclaimed(topic, 0)
	e.hasNumbered("orders", 20)
	e.awaitOK()
}

// The operator chose the source's copy, and the destination returns with records that exist nowhere else.
func TestCopiesOffersToAdoptARejectedLog(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.pause()
	e.does("cluster", "settings", "set", "reclaim_after=1h")
	e.topic("orders", 1)
	source, destination := e.ownerAndOther("orders")
	e.numbered("orders", source, 0, 10)
	file := e.snapshot()
	e.move("orders", 0, destination.Name)
	e.numbered("orders", destination, 10, 20)
	e.hasNumbered("orders", 20)
	e.must(destination.Kill())
	e.disaster(file)
	e.says("is the owner", "cluster", "partition", "adopt", "orders/0", "--from", source.Name)
	e.confirmed("orders")
	e.starts(destination)

	adopt := "cluster partition adopt orders/0 --from " + destination.Name
	e.says(`to append them, run "naradctl-plane `+adopt, "cluster", "partition", "copies")
	e.problem("diverged", "records that the topic lacks").run().resolved()
	e.hasNumbered("orders", 20)
	e.does("cluster", "settings", "set", "reclaim_after=0s")
	e.awaitOK()
}
