package cluster_test

import (
	"context"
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

	"google.golang.org/protobuf/types/known/durationpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

var update = flag.Bool("update", false, "write what the commands print now into the replayed pages")

// passing matches transient lines: progress reports of --wait, and briefly non-empty ingress queues.
var passing = regexp.MustCompile(`^\d{4}-\S+Z  agent-\d[: ]|ingress queue holds`)

// badDay is the document that TestBadDay runs.
const badDay = "testdata/bad-day.md"

// day is the cluster on which bad-day.md is replayed.
type day struct {
	*env
	bin   string
	disk4 *mounts.Small // of agent-4
}

// TestBadDay replays bad-day.md and compares the output: a node dies during a drain, a disk fills up, quorum is
// lost, a controller is replaced, and all controllers are restored from a backup. No record may be lost.
func TestBadDay(t *testing.T) {
	t.Parallel()
	small := mounts.NewSmall(t, 96<<20)
	e := startWith(t, 3, 0, func(o *harness.Options) {
		keepDiskMarks(t, o)
		o.ControllerArgs = append(o.ControllerArgs, patient...)
		o.AgentArgs = append(o.AgentArgs, "--min-disk-free", "1048576", "--segment-bytes", "1048576")
		o.Place = func(name string) (p harness.Placement, err error) {
			if name == "agent-4" {
				p.DataDir = small.Dir
			}
			return p, nil
		}
	})
	d := &day{env: e, bin: t.TempDir(), disk4: small}
	e.must(os.Symlink(binaries.release, filepath.Join(d.bin, "naradctl-plane")))
	e.must(e.cluster.AddAgents(e.ctx, 4))
	e.set(&settings{ForcePromoteAfter: durationpb.New(2 * time.Minute), ReclaimAfter: durationpb.New(time.Second)})
	e.create("orders", 8)
	e.create("notes", 1)
	e.load.SetAgents(e.cluster.AgentAddresses())
	// Plans depend on partition sizes. Fill the partitions so that traffic barely changes their sizes.
	e.fill("orders", 32<<20)
	e.until("all sizes are reported", func() error {
		n := e.status().GetBytes()
		return harness.Check(n >= 32<<20, "%d bytes", n)
	})
	e.trafficEvery("orders", 50*time.Millisecond)

	d.setLeader("ctl-1")
	play(t, badDay, player{command: d.command, event: d.event, again: retryReadOnly, passing: passing})
	e.verdict()
}

// command runs a line as an operator's shell does, in the directory that has the daemons' data.
func (d *day) command(line string) (string, int) {
	ctx, cancel := context.WithTimeout(d.ctx, 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", line)
	cmd.Dir = d.cluster.Dir
	cmd.Env = append(os.Environ(), "PATH="+d.bin+":"+os.Getenv("PATH"),
		"NARADPLANE_ADDR="+strings.Join(d.cluster.ControllerAddresses(), ","))
	for _, list := range [][]*harness.Process{d.cluster.Controllers, d.cluster.Agents} {
		for _, p := range list {
			cmd.Env = append(cmd.Env, strings.ToUpper(strings.ReplaceAll(p.Name, "-", ""))+"="+p.Address)
		}
	}
	out, err := cmd.CombinedOutput()
	code := cmd.ProcessState.ExitCode()
	if err != nil && code <= 0 {
		d.Fatalf("$ %s: %v\n%s", line, err, out)
	}
	return string(out), code
}

// retryReadOnly reports whether to rerun a read-only command whose output does not match yet. It waits before returning
// true.
func retryReadOnly(line string, attempt int) bool {
	only := strings.Contains(line, "--dry-run")
	for _, reads := range []string{"status", "members", "moves", "plan", "controllers", "events"} {
		only = only || strings.HasPrefix(line, "naradctl-plane cluster "+reads)
	}
	only = only && !strings.Contains(line, " remove ") && !strings.Contains(line, " forget ")
	if *update || attempt >= 120 || !only {
		return false
	}
	<-time.After(250 * time.Millisecond)
	return true
}

// event performs an event that the document names, and waits for its effect.
func (d *day) event(text string) error {
	agent := func(n int) *harness.Process { return d.cluster.Process(fmt.Sprintf("agent-%d", n)) }
	ctl := func(n int) *harness.Process { return d.cluster.Process(fmt.Sprintf("ctl-%d", n)) }
	switch text {
	case "some of it is copied":
		d.moves(func(v *planev1.MoveProgress) bool { return v.GetDoneBytes() > 0 && v.GetBytesPerSecond() > 0 }, true)
	case "the host of agent-2 loses power":
		d.without("agent-2")
		d.must(agent(2).Kill())
		d.nodeIs("agent-2", planev1.NodeStatus_NODE_STATUS_DEAD)
		d.moves(func(v *planev1.MoveProgress) bool {
			return v.GetPhase() == planev1.MovePhase_MOVE_PHASE_WAITING
		}, true)
	case "the host of agent-2 is up again":
		d.must(agent(2).Start())
		d.nodeIs("agent-2", planev1.NodeStatus_NODE_STATUS_ALIVE)
		d.must(d.cluster.WaitReady(d.ctx, agent(2)))
	case "agent-2 is stopped, and its disk goes to the vendor":
		d.must(errors.Join(agent(2).Stop(20*time.Second), os.RemoveAll(agent(2).DataDir)))
	case "a core dump fills the disk of agent-4":
		d.disk4.Fill()
	case "a move is blocked":
		d.moves(func(v *planev1.MoveProgress) bool {
			return v.GetPhase() == planev1.MovePhase_MOVE_PHASE_BLOCKED
		}, false)
	case "the core dump is removed":
		d.disk4.Free()
	case "the hosts of ctl-2 and ctl-3 lose power":
		d.must(errors.Join(ctl(2).Kill(), ctl(3).Kill()))
		d.until("ctl-1 reports no leader and the unreachable controllers", func() error {
			return errors.Join(d.ready(ctl(1), http.StatusServiceUnavailable, "ctl-2 ("),
				d.ready(ctl(1), http.StatusServiceUnavailable, "ctl-3 ("))
		})
	case "the host of ctl-2 is up again":
		d.starts(ctl(2))
	case "ctl-2 follows, and ctl-3 has been away for a moment":
		d.voters("ctl-1", "ctl-2")
		d.setLeader("ctl-1")
		d.voters("ctl-1", "ctl-2") // a new leader initially treats every member as active
	case "the disk of ctl-3 is gone; its host starts ctl-4 with --join, which catches up":
		d.must(os.RemoveAll(ctl(3).DataDir))
		d.must2(d.cluster.AddController("ctl-4"))
		d.voters("ctl-1", "ctl-2", "ctl-4")
	case "all controllers and their disks are gone":
		d.loseControllers()
	case "ctl-1 is started, and ctl-2 and ctl-4 with --join":
		d.starts(ctl(1))
		d.joins(ctl(1), ctl(2), ctl(4))
		d.confirmed("orders")
		d.voters("ctl-1", "ctl-2", "ctl-4")
	default:
		return errors.New("unknown event")
	}
	return nil
}

// moves waits until all moves in flight, or at least one if all is false, satisfy a predicate.
func (d *day) moves(is func(*planev1.MoveProgress) bool, all bool) {
	d.Helper()
	d.until("the moves in flight", func() error {
		m, err := d.cluster.API.Moves(d.ctx, false)
		n := 0
		for _, v := range m.GetMoves() {
			if is(v.GetProgress()) {
				n++
			}
		}
		return errors.Join(err, harness.Check(n > 0 && (n == len(m.GetMoves()) || !all), "%v", m.GetMoves()))
	})
}

// voters waits until exactly these controllers are active voters.
func (d *day) voters(names ...string) {
	d.Helper()
	d.until(fmt.Sprintf("%v are the active voters", names), func() error {
		res, err := harness.Call(d.ctx, d.cluster.API, harness.Clients.ListControllers,
			&planev1.ListControllersRequest{})
		var active []string
		for _, c := range res.GetControllers() {
			if c.GetActive() && !c.GetController().GetLearner() {
				active = append(active, c.GetController().GetName())
			}
		}
		return errors.Join(err, harness.Check(slices.Equal(active, names), "they are %v", active))
	})
}

// setLeader transfers leadership, so that every run prints the same leader.
func (d *day) setLeader(name string) {
	d.wants(0, "", "cluster", "controllers", "transfer-leader", name)
}
