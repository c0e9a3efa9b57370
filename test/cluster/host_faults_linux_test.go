package cluster_test

import (
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

var allHostFaults = flag.Bool("all-host-faults", false, "run every case of TestHostFaults instead of a sample")

// hostFault is an ordinary failure of one daemon's host.
type hostFault struct {
	name string
	// cause matches the status finding that names it.
	cause string
	// strike causes the fault, and returns the function that repairs it.
	strike func(e *env, p *harness.Process, disk *mounts.Ext4) (repair func())
}

var hostFaults = []hostFault{
	{"bytes", `is full|% full`, func(_ *env, _ *harness.Process, disk *mounts.Ext4) func() {
		disk.Fill()
		return disk.Free
	}},
	{"inodes", `inodes`, func(e *env, _ *harness.Process, disk *mounts.Ext4) func() {
		dir := disk.ExhaustInodes()
		return func() { e.must(os.RemoveAll(dir)) }
	}},
	{"descriptors", `too many open files`, func(e *env, p *harness.Process, _ *mounts.Ext4) func() {
		return e.exhaustDescriptors(p)
	}},
	{"read-only", `read-only file system`, func(e *env, p *harness.Process, disk *mounts.Ext4) func() {
		disk.Abort()
		return func() {
			e.must(p.Kill())
			disk.Unmount()
			disk.Mount()
			e.must(p.Start())
		}
	}},
	{"mount", `its disk is mounted|controller .* restart it with its data directory`,
		func(e *env, p *harness.Process, disk *mounts.Ext4) func() {
			e.must(p.Kill())
			disk.Unmount()
			e.must(p.Start())
			return func() {
				e.must(p.Kill())
				disk.Mount()
				e.must(p.Start())
			}
		}},
}

// exhaustDescriptors keeps a process from opening files and accepting connections, until restore is called.
func (e *env) exhaustDescriptors(p *harness.Process) (restore func()) {
	var limit unix.Rlimit
	pid := p.PID()
	e.must(unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &limit))
	e.must(unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 3, Max: limit.Max}, nil))
	return func() {
		if p.Running() && p.PID() == pid {
			e.must(unix.Prlimit(pid, unix.RLIMIT_NOFILE, &limit, nil))
		}
	}
}

// supervise restarts a process that has exited, as its systemd unit does unless the exit code forbids it.
func (e *env) supervise(p *harness.Process) {
	if exit, ok := errors.AsType[*exec.ExitError](p.Err()); !p.Running() && !(ok && exit.ExitCode() == 3) {
		e.must(p.Start())
	}
}

// Each fault strikes each role of a move, before and during its freeze. The status must name it, the other hosts must
// keep serving, and the move must complete after the repair with every record.
func TestHostFaults(t *testing.T) {
	t.Parallel()
	for f, fault := range hostFaults {
		for r, victim := range []string{"source", "destination", "bystander", "controller"} {
			for k, point := range []string{faults.MoveConverged, faults.MoveFrozen} {
				if *allHostFaults || r == (f+3)%4 && k == 1 {
					t.Run(fault.name+"/"+victim+"/"+point, func(t *testing.T) {
						t.Parallel()
						hostFaultDuringMove(t, fault, victim, point)
					})
				}
			}
		}
	}
}

func hostFaultDuringMove(t *testing.T, fault hostFault, victim, point string) {
	disk, controllers := mounts.NewExt4(t), 1
	if victim == "controller" {
		victim, controllers = "ctl-1", 3
	}
	e := startWith(t, controllers, 0, func(o *harness.Options) {
		keepDiskMarks(t, o)
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.AgentArgs = slices.Concat(o.AgentArgs, []string{"--min-disk-free", "1MiB"})
		o.Place = placeIn(victim, filepath.Join(disk.Dir, "data"))
	})
	e.pause()
	for _, name := range []string{"source", "destination", "bystander"} {
		e.must2(e.cluster.AddAgent(e.ctx, name))
		e.does("cluster", "members", "label", name, "role="+name)
	}
	e.does("topic", "create", "orders", "--partitions", "1", "--require", "role=source")
	e.does("topic", "update", "orders", "--require", "")
	e.must(e.cluster.API.AwaitOpen(e.ctx, "orders"))
	e.load.SetAgents(e.cluster.AgentAddresses())
	e.fill("orders", 1<<20)
	e.without(victim)
	e.traffic("orders")
	if controllers > 1 {
		e.does("cluster", "controllers", "transfer-leader", victim)
	}
	held := e.arm("destination", point, "block", 0)
	e.begin("orders", 0, "destination")
	e.struck(held)

	sick := e.cluster.Process(victim)
	repair := fault.strike(e, sick, disk)
	if victim != "destination" || fault.name != "mount" {
		e.release("destination") // its connection is still open
	}
	named := regexp.MustCompile(fault.cause)
	e.until("the status names the cause", func() error {
		e.supervise(sick)
		findings := e.status().GetFindings()
		return harness.Check(slices.ContainsFunc(findings, func(f *planev1.StatusFinding) bool {
			return named.MatchString(f.GetText()) && strings.Contains(f.GetText(), victim) && f.GetCause() != ""
		}), "it shows %v", findings)
	})
	if e.assignment("orders", 0).GetOwner() != victim {
		e.flows(200)
	}
	for _, p := range slices.Concat(e.cluster.Controllers, e.cluster.Agents) {
		if p != sick && !p.Running() {
			t.Errorf("%s has exited because of %s", p.Name, victim)
		}
	}

	repair()
	e.until("the move has ended", func() error {
		e.supervise(sick)
		a := e.assignment("orders", 0)
		return harness.Check(a.GetOwner() == "destination" && a.GetOpened(), "it is %v", a)
	})
	e.flows(200)
	e.awaitOK()
	e.verdict()
}

func TestRemedyForALackOfDescriptors(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.exhaustDescriptors(e.cluster.Agents[0])
	e.problem("no_descriptors", "LimitNOFILE").run().resolved()
}

// The agent is paused, so that a topic is placed before the leader knows that no inode is left.
func TestLogThatCannotBeCreatedIsPlacedAgain(t *testing.T) {
	t.Parallel()
	disk := mounts.NewExt4(t)
	e := startWith(t, 1, 2, func(o *harness.Options) {
		keepDiskMarks(t, o)
		o.ControllerArgs = slices.Concat(o.ControllerArgs, []string{"--lease-ttl", "10s", "--dead-after", "30s"})
		o.AgentArgs = slices.Concat(o.AgentArgs, []string{"--min-disk-free", "1MiB"})
		o.Place = placeIn("agent-2", filepath.Join(disk.Dir, "data"))
	})
	e.topic("warm-up", 2)
	resume, err := e.cluster.Process("agent-2").Suspend()
	e.must(err)
	files := disk.ExhaustInodes()
	e.must2(e.cluster.API.CreateTopic(e.ctx, "orders", 2))
	e.must(resume())
	e.without("agent-2")
	e.traffic("orders")

	high := e.problem("disk_high", "of its inodes")
	if most := e.onHost(high.next()); !strings.Contains(most, files) {
		t.Errorf("the most files are in %s", most)
	}
	e.create("later", 2)
	e.placed("later", map[string]int{"agent-1": 2})
	e.problem("open_failed", "another node can create it").run().resolved()
	e.placed("orders", map[string]int{"agent-1": 2})
	e.must(os.RemoveAll(files))
	high.resolved()
	e.does("cluster", "rebalance", "resume")
	e.awaitOK()
	e.verdict()
}

func TestRunbookForAReadOnlyDisk(t *testing.T) {
	t.Parallel()
	disk := mounts.NewExt4(t)
	e := startWith(t, 1, 2, func(o *harness.Options) {
		o.ControllerArgs = slices.Concat(o.ControllerArgs, patient)
		o.AgentArgs = slices.Concat(o.AgentArgs, []string{"--min-disk-free", "1MiB"})
		o.Place = placeIn("agent-2", filepath.Join(disk.Dir, "data"))
	})
	e.orders(2, 1<<20)
	e.flows(200)
	agent := e.cluster.Process("agent-2")
	var healthy string
	disk.Abort()
	e.replay("read-only-disk", map[string]func(){
		"the agent on node-2 is stopped, and its directory is copied": func() {
			e.must(agent.Stop(time.Minute))
			healthy, _ = rescueFiles(t, agent.DataDir)
		},
		"the agent runs on the copy": func() {
			agent.Args = append(agent.Args, "--data-dir", healthy)
			e.starts(agent)
		},
	}, agent.DataDir, "/var/lib/naradctl-plane/agent",
		// The node may own either partition, and its log may have been closed by the time of the status.
		"orders/0", "orders/1", "is down", "refuses writes")
	e.flows(200)
	e.verdict()
}

// The first controller founds a new cluster when it starts without its disk. An agent must skip it even if it has no
// other controller, and recover without a restart.
func TestControllerOfAnotherClusterIsSkipped(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.topic("orders", 1)
	controller, agent := e.cluster.Controllers[0], e.cluster.Agents[0]
	e.numbered("orders", agent, 0, 5)
	e.must(agent.Stop(time.Minute))
	e.must(controller.Stop(time.Minute))
	e.must(os.Rename(controller.DataDir, controller.DataDir+".disk"))
	e.starts(controller)
	e.must(agent.Start())
	e.until("the agent names the stray", func() error {
		want := fmt.Sprintf("the one at %s belongs to another cluster", controller.Address)
		return e.ready(agent, http.StatusServiceUnavailable, want)
	})
	e.numbered("orders", agent, 5, 10)
	if members := e.members(); len(members) > 0 {
		t.Errorf("the stray has members: %v", members)
	}
	e.must(controller.Stop(time.Minute))
	e.must(errors.Join(os.RemoveAll(controller.DataDir), os.Rename(controller.DataDir+".disk", controller.DataDir)))
	e.starts(controller)
	e.until("the agent recovers", func() error { return e.ready(agent, http.StatusOK, "") })
	e.awaitOK()
	e.hasNumbered("orders", 10)
}

func TestCommandsSkipAControllerOfAnotherCluster(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.topic("orders", 1)
	for _, name := range []string{"ctl-2", "ctl-3"} {
		e.must2(e.cluster.AddController(name))
	}
	e.must(e.cluster.API.AwaitVoters(e.ctx, 3))
	first := e.cluster.Controllers[0]
	e.must(first.Stop(time.Minute))
	e.must(os.Rename(first.DataDir, first.DataDir+".disk"))
	e.starts(first)
	e.statusDetails("belongs to another cluster (")
	for range 10 {
		e.mentions(e.does("topic", "list"), "orders", "skipping the controller at "+first.Address)
	}
	e.must(e.cluster.Controllers[1].Kill())
	e.wants(3, "belong to different clusters", "topic", "list")
}
