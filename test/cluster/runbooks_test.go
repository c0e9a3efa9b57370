package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// These tests prepare a failure, and replay its page in docs/runbooks. With -update they rewrite the page.

// The pages show the directories of the packages.
const (
	packagedData   = "/var/lib/naradctl-plane/agent"
	packagedStores = "/var/lib/naradctl-plane-stores"
)

// copyName matches the IDs in the path of a service's copy, which vary between runs.
var copyName = regexp.MustCompile(`/\d+-0-\d+/`)

// The pages show a cluster from setup, in which the agent and the controller of a host are both named node-N.
var (
	daemonName = regexp.MustCompile(`\b(?:agent|ctl)-(\d)\b`)
	agentCell  = regexp.MustCompile(`\bagent-\d  `)
	hostName   = regexp.MustCompile(`\bnode-\d\b`)
	// localRemedy matches the command for daemons on loopback. For other hosts, status prints one ssh command each.
	localRemedy = regexp.MustCompile(
		`(systemctl \w+(?: naradctl-plane-\w+)+)  # without systemd, \w+ (?:ctl-\d and )?(.+) as before`)
)

// asOnHosts converts output to what the same daemons print on hosts from setup.
func asOnHosts(out string) string {
	out = localRemedy.ReplaceAllStringFunc(out, func(remedy string) string {
		m := localRemedy.FindStringSubmatch(remedy)
		var commands []string
		for name := range strings.SplitSeq(m[2], ", ") {
			commands = append(commands, "ssh "+name+" "+m[1])
		}
		return strings.Join(commands, "; ")
	})
	out = agentCell.ReplaceAllString(out, "$0 ") // keeps the columns aligned
	return daemonName.ReplaceAllString(out, "node-$1")
}

// withDaemonNames replaces the hosts in a page's command with the daemons that stand for them.
func (e *env) withDaemonNames(line string) string {
	prefix, daemons := "agent", e.cluster.Agents
	if strings.Contains(line, " cluster controllers ") || strings.Contains(line, " cluster snapshot ") {
		prefix, daemons = "ctl", e.cluster.Controllers
	}
	return hostName.ReplaceAllStringFunc(line, func(host string) string {
		name := strings.Replace(host, "node", prefix, 1)
		if slices.ContainsFunc(daemons, func(p *harness.Process) bool { return p.Name == name }) {
			return name
		}
		return host
	})
}

// replay plays a runbook. dir holds pairs of a real directory or address and what the page shows instead.
func (e *env) replay(page string, events map[string]func(), dir ...string) {
	e.Helper()
	d := &day{env: e, bin: e.TempDir()}
	e.must(os.Symlink(binaries.release, filepath.Join(d.bin, "naradctl-plane")))
	play(e.T, "../../docs/runbooks/"+page+".md", player{
		again: func(line string, attempt int) bool {
			return retryReadOnly(strings.Replace(line, "partition copies", "status", 1), attempt)
		},
		command: func(line string) (string, int) {
			shown := strings.NewReplacer(append(dir, "agent-3", "agent-1")...) // the planner may choose either
			for pair := range slices.Chunk(dir, 2) {
				line = copyName.ReplaceAllString(strings.ReplaceAll(line, pair[1], pair[0]), "/*/")
			}
			out, code := d.command(e.withDaemonNames(line))
			return asOnHosts(shown.Replace(out)), code
		},
		event: func(text string) error {
			if events[text] == nil {
				return errors.New("unknown event")
			}
			events[text]()
			return nil
		},
	})
}

// skipIDs gives later IDs two digits, so that a replay ignores their values.
func (e *env) skipIDs() {
	for i := range 10 {
		e.set(&settings{MaxInFlightMoves: new(uint32(20 + i))})
	}
}

// allOrdersRemain checks that every acknowledged record can be consumed.
func (e *env) allOrdersRemain() {
	e.load.Consume(e.clients, "orders", "test", 0)
	e.verdict()
}

// spreadOrders gives each of three agents the partition of its rank, with some records.
func (e *env) spreadOrders() {
	e.Helper()
	e.skipIDs()
	e.does("topic", "create", "orders", "--partitions", "3", "--balance", "off")
	e.must(e.cluster.API.AwaitOpen(e.ctx, "orders"))
	for i := range uint32(3) {
		if owner := fmt.Sprint("agent-", i+1); e.assignment("orders", i).GetOwner() != owner {
			e.move("orders", i, owner)
		}
	}
	e.load.SetAgents(e.cluster.AgentAddresses())
	e.fill("orders", 1<<20)
	e.says("no quarantined copies", "cluster", "partition", "copies")
	e.until("all sizes are reported", func() error {
		n := e.status().GetBytes()
		return harness.Check(n >= 1<<20, "%d bytes", n)
	})
	e.awaitOK()
}

// withDeadAgent returns a cluster in which agent-2, the owner of orders/1, is dead.
func withDeadAgent(t *testing.T) (*env, *harness.Process) {
	e := start(t, 1, 3, patient...)
	e.spreadOrders()
	dead := e.cluster.Process("agent-2")
	e.must(dead.Kill())
	e.nodeIs(dead.Name, planev1.NodeStatus_NODE_STATUS_DEAD)
	return e, dead
}

func TestRunbookDeadHost(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 0, patient...)
	for i := 1; i <= 3; i++ {
		e.must2(e.cluster.AddAgent(e.ctx, fmt.Sprint("agent-", i), "--voter", fmt.Sprint("ctl-", i)))
	}
	e.spreadOrders()
	(&day{env: e}).setLeader("ctl-1")
	agent, controller := e.cluster.Process("agent-2"), e.cluster.Process("ctl-2")
	e.must(errors.Join(agent.Kill(), controller.Kill()))
	e.nodeIs(agent.Name, planev1.NodeStatus_NODE_STATUS_DEAD)
	e.replay("dead-host", map[string]func(){"node-2 has booted": func() { e.starts(controller, agent) }})
	e.allOrdersRemain()
}

// The disk turns up again afterwards, so that no record may be lost in the end.
func TestRunbooksLostDiskAndKeptCopy(t *testing.T) {
	t.Parallel()
	e, dead := withDeadAgent(t)
	e.replay("lost-disk", nil)
	e.starts(dead)
	e.statusDetails("agent-2 keeps an old copy")
	e.replay("kept-copy", nil, dead.DataDir, packagedData)
	e.allOrdersRemain()
}

func TestRunbookFullDisk(t *testing.T) {
	t.Parallel()
	small := mounts.NewSmall(t, 96<<20)
	e := startWith(t, 1, 3, func(o *harness.Options) {
		keepDiskMarks(t, o)
		o.ControllerArgs = append(o.ControllerArgs, patient...)
		o.AgentArgs = append(o.AgentArgs, "--min-disk-free", "1048576")
		o.Place = func(name string) (p harness.Placement, err error) {
			if name == "agent-2" {
				p.DataDir = small.Dir
			}
			return p, nil
		}
	})
	e.spreadOrders()
	small.Fill()
	e.finding("disk_full")
	e.replay("full-disk", map[string]func(){"space has been freed on node-2": small.Free}, small.Dir, packagedData)
	e.allOrdersRemain()
}

func TestRunbooksForControllers(t *testing.T) {
	t.Parallel()
	e := start(t, 3, 3, patient...)
	e.spreadOrders()
	d, ctl := &day{env: e}, e.cluster.Process
	d.setLeader("ctl-1")
	e.does("cluster", "snapshot", "save", filepath.Join(e.cluster.Dir, "plane.snap"))

	e.must(d.event("the hosts of ctl-2 and ctl-3 lose power"))
	e.replay("no-leader", map[string]func(){
		"the controllers on node-2 and node-3 run again": func() { e.starts(ctl("ctl-2"), ctl("ctl-3")) },
	}, ctl("ctl-2").Address, "node-2:7400", ctl("ctl-3").Address, "node-3:7400")

	d.setLeader("ctl-1")
	e.must(ctl("ctl-3").Kill())
	d.voters("ctl-1", "ctl-2")
	e.replay("lost-controller", map[string]func(){"the new controller has joined": func() {
		e.must(d.event("the disk of ctl-3 is gone; its host starts ctl-4 with --join, which catches up"))
	}})

	e.loseControllers()
	e.replay("restore-controllers", map[string]func(){"all three controllers run again": func() {
		e.must(d.event("ctl-1 is started, and ctl-2 and ctl-4 with --join"))
	}}, ctl("ctl-1").DataDir, "/var/lib/naradctl-plane/controller", ctl("ctl-1").Address, "node-1:7400")
	e.allOrdersRemain()
}

func TestRunbookFailedAudit(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	e.pause()
	source := e.idleService("agent-1")
	e.skipIDs()
	e.does("topic", "create", "files", "--partitions", "1", "--store", "files")
	e.confirmed("files")
	e.idleService("agent-2")
	move, from, _ := e.moveUnaudited("files")
	tables, err := filepath.Glob(filepath.Join(source.storesDir, "files/active/*/*/table"))
	if err != nil || len(tables) != 1 {
		t.Fatalf("the frozen copy has %v: %v", tables, err)
	}
	e.must(os.WriteFile(tables[0], []byte("differs!\n"), 0o600))
	e.release(from)
	e.auditIs(move, planev1.AuditState_AUDIT_STATE_FAILED)
	e.finding("audit_failed")
	e.replay("failed-audit", nil, source.storesDir, packagedData+"/stores")
}

func TestBuiltinRedisRunbookLostSource(t *testing.T) {
	t.Parallel()
	m := adoptInMemory(t)
	m.does("cluster", "move", "start", "db/0", "--to", "node-2", "--cutover", "manual", "--wait")
	m.must(errors.Join(m.cluster.Process("node-1").Kill(), m.server.Signal(syscall.SIGKILL), m.server.Wait(m.ctx)))
	m.nodeIs("node-1", planev1.NodeStatus_NODE_STATUS_DEAD)
	m.replay("lost-source", map[string]func(){
		"the data is intact": func() { m.await(m.b, "acknowledged") },
	}, m.b.Dir, packagedStores)
	m.await(m.b, "acknowledged")
}
