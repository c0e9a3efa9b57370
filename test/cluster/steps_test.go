package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// This file has the actions and waits that the cluster tests share.

// cli runs the command line tool against the cluster and returns its output and exit code.
func (e *env) cli(args ...string) (string, int) {
	e.Helper()
	cmd := exec.CommandContext(e.ctx, binaries.release,
		append(args, e.cluster.Reach(e.cluster.ControllerAddresses()...)...)...)
	out, err := cmd.CombinedOutput()
	code := cmd.ProcessState.ExitCode()
	if err != nil && code <= 0 {
		e.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out), code
}

// rest sends JSON to a daemon, and returns the status and the text of its answer.
func rest(ctx context.Context, method, url string, body io.Reader) (status int, text string, err error) {
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return 0, "", err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b), err
}

// ready checks the status code and the text of a daemon's /readyz.
func (e *env) ready(p *harness.Process, status int, want string) error {
	got, text, err := rest(e.ctx, http.MethodGet, "http://"+p.Address+"/readyz", nil)
	return errors.Join(err, harness.Check(got == status && strings.Contains(text, want), "%s says %d %s",
		p.Name, got, text))
}

// until polls a condition until it returns nil.
func (e *env) until(what string, condition func() error) {
	e.Helper()
	e.must(harness.Poll(e.ctx, what, condition))
}

// says repeats a command until its output contains want, and returns that output.
func (e *env) says(want string, args ...string) (out string) {
	e.Helper()
	e.until(fmt.Sprintf("%s says %q", strings.Join(args, " "), want), func() error {
		var code int
		if out, code = e.cli(args...); !strings.Contains(out, want) {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		return nil
	})
	return out
}

// statusDetails waits until the status, with every finding and remedy, contains want. It returns the output.
func (e *env) statusDetails(want string) string {
	e.Helper()
	return e.says(want, "cluster", "status", "-o", "wide")
}

// describes waits until the owner of a topic's service reports an address. A last known one does not count.
func (e *env) describes(topic, address string) {
	e.Helper()
	e.until(topic+" is at "+address, func() error {
		out, _ := e.cli("topic", "describe", topic)
		return harness.Check(strings.Contains(out, address) && !strings.Contains(out, "last known"), "%s", out)
	})
}

// does runs a command that must succeed, and returns its output.
func (e *env) does(args ...string) string {
	e.Helper()
	out, code := e.cli(args...)
	e.Logf("$ naradctl-plane %s\n%s", strings.Join(args, " "), out)
	if code != 0 {
		e.Fatalf("exit code %d", code)
	}
	return out
}

// wants runs a command once, and checks its exit code and that its output contains text.
func (e *env) wants(code int, text string, args ...string) string {
	e.Helper()
	out, got := e.cli(args...)
	if got != code || !strings.Contains(out, text) {
		e.Errorf("%s: exit code %d, want %d and %q\n%s", strings.Join(args, " "), got, code, text, out)
	}
	return out
}

// nodeIs waits until a node has a status.
func (e *env) nodeIs(id string, want planev1.NodeStatus) {
	e.Helper()
	e.until(fmt.Sprintf("%s is %s", id, want), func() error {
		members, err := e.cluster.API.Members(e.ctx)
		got := members[id].GetNode().GetStatus()
		return errors.Join(err, harness.Check(got == want, "it is %s", got))
	})
}

type settings = planev1.Settings

// set applies the settings that are set in s.
func (e *env) set(s *settings) {
	e.Helper()
	e.must(e.cluster.API.UpdateSettings(e.ctx, s))
}

// pause pauses rebalancing, so that only the test starts moves.
func (e *env) pause() {
	e.Helper()
	e.set(&settings{RebalancePaused: new(true)})
}

func (e *env) status() *planev1.GetClusterStatusResponse {
	e.Helper()
	s, err := e.cluster.API.Status(e.ctx)
	e.must(err)
	return s
}

// members returns the cluster's nodes by name.
func (e *env) members() map[string]*planev1.Member {
	e.Helper()
	m, err := e.cluster.API.Members(e.ctx)
	e.must(err)
	return m
}

// changesNothing returns a function that checks that the revision has not changed since.
func (e *env) changesNothing() func() {
	e.Helper()
	before := e.status().GetRevision()
	return func() {
		e.Helper()
		if after := e.status().GetRevision(); after != before {
			e.Errorf("the revision went from %d to %d: something changed", before, after)
		}
	}
}

// leader waits for a leader and returns its process.
func (e *env) leader() *harness.Process {
	e.Helper()
	name, err := e.cluster.API.Leader(e.ctx)
	e.must(err)
	return e.cluster.Process(name)
}

// starts restarts exited daemons and waits until each is ready.
func (e *env) starts(ended ...*harness.Process) {
	e.Helper()
	e.must(e.cluster.StartAgain(e.ctx, ended...))
}

// restart kills a process and starts it again.
func (e *env) restart(p *harness.Process) {
	e.Helper()
	e.must(p.Kill())
	e.must(p.Start())
}

// restartAgent restarts an agent and waits until it has registered. Until then, the leader shows the report of the
// previous process.
func (e *env) restartAgent(name string) {
	e.Helper()
	incarnation := func() uint64 { return e.members()[name].GetNode().GetIncarnation() }
	before := incarnation()
	e.restart(e.cluster.Process(name))
	e.until(name+" has registered again", func() error { return harness.Check(incarnation() > before, "it has not") })
}

// without removes an agent from the clients' address list.
func (e *env) without(name string) {
	var left []string
	for _, p := range e.cluster.Agents {
		if p.Name != name {
			left = append(left, p.Address)
		}
	}
	e.load.SetAgents(left)
}

// flows waits until the given number of further records was delivered.
func (e *env) flows(more int) {
	e.Helper()
	before := e.ledger.Tally().Delivered
	e.until("records flow again", func() error {
		n := e.ledger.Tally().Delivered
		return harness.Check(n >= before+more, "%d were delivered since", n-before)
	})
}

// another returns an agent that is not in not.
func (e *env) another(not ...string) string {
	for _, p := range e.cluster.Agents {
		if !slices.Contains(not, p.Name) {
			return p.Name
		}
	}
	e.Fatal("no other agent")
	return ""
}

// way returns a partition's owner and another agent to move it to.
func (e *env) way(topic string, index uint32) (from, to string) {
	e.Helper()
	from = e.assignment(topic, index).GetOwner()
	return from, e.another(from)
}

// begin sets a partition's target, and returns the move's id.
func (e *env) begin(topic string, index uint32, to string) uint64 {
	e.Helper()
	id, err := e.cluster.API.StartMove(e.ctx, topic, index, to)
	e.must(err)
	return id
}

// move moves a partition and waits until the destination has opened it.
func (e *env) move(topic string, index uint32, to string) {
	e.Helper()
	e.begin(topic, index, to)
	e.moved(topic, index, to)
}

// confirmed waits until every partition of the topics is served by its owner again.
func (e *env) confirmed(topics ...string) {
	e.Helper()
	e.until("all partitions are confirmed and open", func() error {
		for _, name := range topics {
			as, err := e.cluster.API.Assignments(e.ctx, name)
			if err != nil {
				return err
			}
			for _, a := range as {
				if a.GetUnconfirmed() || !a.GetOpened() {
					return fmt.Errorf("%s: %v", name, a)
				}
			}
		}
		return nil
	})
}

// arm sets an action (kill, block or error) at a fault point, for one topic or, with zero, for all. It returns the file
// that records the hit. It retries, because a restarted process may not be listening yet.
func (e *env) arm(process, point, action string, topic uint64) (record string) {
	e.Helper()
	record = filepath.Join(e.TempDir(), "struck.json")
	arm := harness.Arm{Point: point, Action: action, TopicID: topic, Record: record}
	e.until("arm "+process, func() error { return harness.ArmFault(e.ctx, e.cluster.Process(process), arm) })
	return record
}

// armNext arms a kill that is active from the start of a process's next run. An empty point disarms it.
func (e *env) armNext(process, point string, topic uint64) (record string) {
	e.Helper()
	p := e.cluster.Process(process)
	p.Env = nil
	if point == "" {
		return ""
	}
	record = filepath.Join(e.TempDir(), "struck.json")
	b, err := json.Marshal([]harness.Arm{{Point: point, Action: "kill", TopicID: topic, Record: record}})
	e.must(err)
	p.Env = []string{"NARADPLANE_FAULTS=" + string(b)}
	return record
}

// struck waits until an armed fault point was hit.
func (e *env) struck(record string) {
	e.Helper()
	e.until("the fault strikes", func() error { _, err := harness.Struck(record); return err })
}

// diesAt waits for a kill at a point, and starts the process again.
func (e *env) diesAt(process, record string) {
	e.Helper()
	e.struck(record)
	p := e.cluster.Process(process)
	select {
	case <-p.Done():
	case <-e.ctx.Done():
		e.Fatalf("%s did not die", process)
	}
	e.must(p.Start())
}

// assignment returns the present assignment of a partition.
func (e *env) assignment(topic string, index uint32) *planev1.Assignment {
	e.Helper()
	as, err := e.cluster.API.Assignments(e.ctx, topic)
	e.must(err)
	return as[index]
}

// moved waits until a partition is owned and opened by a node.
func (e *env) moved(topic string, index uint32, to string) {
	e.Helper()
	e.until(fmt.Sprintf("%s/%d is at %s", topic, index, to), func() error {
		as, err := e.cluster.API.Assignments(e.ctx, topic)
		if err != nil {
			return err
		}
		a := as[index]
		return harness.Check(a.GetOwner() == to && a.GetTarget() == "" && a.GetOpened(), "it is %v", a)
	})
}

// reclaimed waits until only one agent has files of a partition.
func (e *env) reclaimed(topic *planev1.Topic, index uint32) {
	e.Helper()
	e.until("the stale copy is reclaimed", func() error {
		left := slices.DeleteFunc(slices.Clone(e.cluster.Agents), func(p *harness.Process) bool {
			_, err := os.Stat(p.Partition(topic.GetTopicId(), index))
			return err != nil
		})
		return harness.Check(len(left) == 1, "%d agents have one", len(left))
	})
}
