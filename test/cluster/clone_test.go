package cluster_test

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// cloneOf copies a running agent's disk for a host with its own address and certificate. It does not start the clone.
func (e *env) cloneOf(original *harness.Process, args ...string) *harness.Process {
	e.Helper()
	clone, err := e.cluster.PrepareAgent(fmt.Sprint("clone-", len(e.cluster.Agents)),
		append(args, "--node-id", original.Name)...)
	e.must(err)
	e.must(original.Signal(syscall.SIGSTOP))
	e.until("the disk is copied", func() error {
		return errors.Join(os.RemoveAll(clone.DataDir), harness.CopyDir(clone.DataDir, original.DataDir))
	})
	e.must(original.Signal(syscall.SIGCONT))
	return clone
}

// twinOf is cloneOf for a clone that also has the original's advertised address and certificate.
func (e *env) twinOf(original *harness.Process) *harness.Process {
	e.Helper()
	twin := e.cloneOf(original)
	host, _, _ := net.SplitHostPort(original.Address)
	_, port, _ := net.SplitHostPort(twin.Address)
	twin.Address = net.JoinHostPort(host, port) // where clients accept the certificate
	twin.Args = slices.Concat(original.Args,
		[]string{"--listen", twin.Address, "--data-dir", twin.DataDir, "--advertise", original.Address})
	return twin
}

func conflictFile(p *harness.Process) string { return filepath.Join(p.DataDir, "conflict") }

// displaced waits until the status names an agent's copy, and checks that the agent refuses records with advice.
func (e *env) displaced(p *harness.Process) *problem {
	e.Helper()
	conflict := e.problem("node_conflict", "it keeps "+p.DataDir+",")
	e.until(p.Name+" has recorded the conflict", func() error { _, err := os.Stat(conflictFile(p)); return err })
	e.until(p.Name+" says how to go on", func() error {
		_, err := e.cluster.Data(p.Address).Produce(e.ctx,
			&nodev1.ProduceRequest{Topic: "orders", Records: []*nodev1.ProduceRecord{{Value: []byte("refused")}}})
		if err == nil {
			e.Fatalf("%s has acknowledged a record", p.Name)
		}
		return harness.Check(strings.Contains(err.Error(), "delete "+conflictFile(p)), "%v", err)
	})
	return conflict
}

func TestI1ClonesBootAroundAMove(t *testing.T) {
	t.Parallel()
	for _, secured := range []bool{false, true} {
		t.Run(fmt.Sprint("tls=", secured), func(t *testing.T) {
			t.Parallel()
			e := startWith(t, 1, 2, func(o *harness.Options) {
				o.Secured, o.ControllerArgs = secured, slices.Concat(o.ControllerArgs, patient)
			})
			topic := e.topic("orders", 1)
			e.trafficEvery("orders", 50*time.Millisecond)
			source, destination := e.ownerAndOther("orders")
			var conflicts []*problem
			boot := func(clones ...*harness.Process) {
				for _, clone := range clones {
					e.must(clone.Start())
					conflicts = append(conflicts, e.displaced(clone))
				}
				e.flows(10)
			}
			early, outdated := e.twinOf(destination), e.cloneOf(source)
			boot(e.twinOf(source), e.cloneOf(destination))

			begun := e.arm(destination.Name, faults.MoveBegun, "block", 0)
			e.begin("orders", 0, destination.Name)
			e.struck(begun)
			boot(early, e.cloneOf(source))
			e.release(destination.Name)
			e.moved("orders", 0, destination.Name)

			boot(outdated, e.twinOf(destination))
			e.disappears(source.Partition(topic.GetTopicId(), 0))
			e.must2(os.Stat(outdated.Partition(topic.GetTopicId(), 0)))
			for _, clone := range e.cluster.Agents[2:] {
				e.must(clone.Stop(time.Minute))
			}
			e.verdict()
			for _, conflict := range conflicts {
				conflict.resolved()
			}
		})
	}
}

// A clone takes the node while the original is away, and both acknowledge records. The runbook recovers all of them.
func TestOriginalReturnsAfterItsClone(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ secured, twin, paused bool }{
		"paused, same address":     {twin: true, paused: true},
		"paused, own address, tls": {paused: true, secured: true},
		"down, same address, tls":  {twin: true, secured: true},
		"down, own address":        {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := startWith(t, 1, 2, func(o *harness.Options) {
				o.Secured, o.ControllerArgs = c.secured, slices.Concat(o.ControllerArgs, patient)
			})
			e.create("orders", 1)
			if c.paused { // the holder's old copy then outlasts the recovery
				e.set(&settings{ReclaimAfter: durationpb.New(time.Hour)})
			}
			original, other := e.ownerAndOther("orders")
			node := original.Name
			produce := func(via *harness.Process, from, to int) {
				e.numbered("orders", via, from, to)
				e.says(numberedValues(to-1, to)[0], "topic", "peek", "orders", "--agent", via.Address)
			}
			produce(original, 0, 3)
			var clone, winner, loser *harness.Process
			if c.twin {
				clone = e.twinOf(original)
				winner, loser = original, clone
			} else {
				clone = e.cloneOf(original)
				winner, loser = clone, original
			}
			produce(original, 3, 6)
			register := func(p *harness.Process) {
				if host, _, _ := net.SplitHostPort(p.Address); c.secured && !c.twin {
					e.access("admit", node, "--host", host)
				}
				before := e.members()[node].GetNode().GetIncarnation()
				e.must(p.Start())
				e.until(p.Name+" has registered", func() error {
					return harness.Check(e.members()[node].GetNode().GetIncarnation() > before, "it has not")
				})
			}

			leave, comeBack := original.Kill, original.Start
			if c.paused {
				leave = func() error { return original.Signal(syscall.SIGSTOP) }
				comeBack = func() error { return original.Signal(syscall.SIGCONT) }
			}
			e.must(leave())
			register(clone)
			produce(clone, 6, 9)
			e.must(comeBack())
			conflict := e.displaced(loser)
			produce(winner, 9, 12)

			e.does("cluster", "maintenance", "start", node, "--evacuate", "--wait")
			e.must(errors.Join(winner.Stop(time.Minute), loser.Stop(time.Minute), os.Remove(conflictFile(loser))))
			loser.Args = append(loser.Args, "--advertise", loser.Address)
			register(loser)
			e.statusDetails("partition adopt orders/0 --from " + node)
			e.does("cluster", "partition", "adopt", "orders/0", "--from", node)
			for _, value := range numberedValues(0, 12) {
				e.says(value, "topic", "peek", "orders", "--agent", other.Address)
			}
			e.does("cluster", "maintenance", "stop", node)
			conflict.resolved()
		})
	}
}

// A clone that has stopped reports no conflict, and its log is too short for the high watermarks to reveal it.
func TestOriginalReportsACloneThatHasStopped(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.create("orders", 1)
	original := e.cluster.Agents[0]
	e.numbered("orders", original, 0, 3)
	twin := e.twinOf(original)
	before := e.members()[original.Name].GetNode().GetIncarnation()
	registered := func(after uint64) {
		e.until("an agent has registered", func() error {
			return harness.Check(e.members()[original.Name].GetNode().GetIncarnation() > after, "none has")
		})
	}
	e.must(errors.Join(original.Signal(syscall.SIGSTOP), twin.Start()))
	registered(before)
	e.must(errors.Join(twin.Kill(), original.Signal(syscall.SIGCONT)))
	registered(before + 1)
	e.problem("node_rolled_back", "older copy of its data directory").run().resolved()
}

// A displaced agent takes the node neither without controllers nor while the holder is down, and a new leader names it.
func TestDisplacedAgentStaysDisplaced(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.topic("orders", 1)
	original, controller := e.cluster.Agents[0], e.cluster.Controllers[0]
	e.numbered("orders", original, 0, 3)
	twin := e.twinOf(original)
	e.must(twin.Start())
	first := e.displaced(twin)

	e.must(errors.Join(controller.Kill(), original.Kill()))
	e.restart(twin)
	e.until("the twin explains itself", func() error {
		return e.ready(twin, http.StatusServiceUnavailable, conflictFile(twin))
	})
	e.starts(controller)
	second := e.displaced(twin)
	e.starts(original)
	e.hasNumbered("orders", 3)
	e.mentions(e.says("docs/runbooks/cloned-host.md", "cluster", "status"), twin.DataDir)
	e.does("topic", "delete", "orders")

	e.until("the original has deleted the topic", func() error {
		return harness.Check(!e.storesNumbered(original), "it has not")
	})
	e.must(twin.Stop(time.Minute))
	if !e.storesNumbered(twin) {
		t.Error("the twin has deleted its records")
	}
	first.resolved()
	second.resolved()
}

// A displaced agent stops its own service, but not one that the holder runs on the same host.
func TestDisplacedAgentStopsOnlyItsOwnService(t *testing.T) {
	t.Parallel()
	e, host, _ := databases(t, "redis", "db")
	e.adoptWithNote(host)
	e.redis(host, "save")
	original := e.cluster.Process("node-1")
	runID := func() string {
		_, rest, _ := strings.Cut(e.redis(host, "info", "server"), "run_id:")
		return strings.Fields(rest)[0]
	}
	before, twin := runID(), e.twinOf(original)
	e.must(twin.Start())
	first := e.displaced(twin)
	e.must(twin.Stop(time.Minute))
	if runID() != before {
		t.Error("the twin has stopped the original's service")
	}

	clone := e.cloneOf(original)
	e.must(errors.Join(original.Signal(syscall.SIGSTOP), clone.Start()))
	e.until("the clone holds the node", func() error {
		return harness.Check(e.members()["node-1"].GetNode().GetAddress() == clone.Address, "it does not")
	})
	e.must(original.Signal(syscall.SIGCONT))
	second := e.displaced(original)
	e.until("the service has stopped", func() error {
		servers, err := host.Servers()
		return errors.Join(err, harness.Check(len(servers) == 0, "running: %v", servers))
	})
	e.listsLocally("node-1", "another process holds this node")

	e.must(errors.Join(clone.Kill(), original.Stop(time.Minute), os.Remove(conflictFile(original)), original.Start()))
	e.awaitServing(host)
	if got := e.note(host, "db/0"); got != "acknowledged" {
		t.Errorf("the note is %q", got)
	}
	first.resolved()
	second.resolved()
}
