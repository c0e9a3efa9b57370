package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/remedy"
)

// namedWithin is the time after which waiting work must name what it waits for, less a margin for the agents' reports.
const namedWithin = 22 * time.Second

func wantWords(t *testing.T, what, text string, words []string) {
	t.Helper()
	for _, w := range words {
		if absent, negated := strings.CutPrefix(w, "!"); strings.Contains(text, absent) == negated {
			t.Errorf("%s: want %q in:\n%s", what, w, text)
		}
	}
}

// wantNamed checks the status, and the blockers of node a if it drains. A word that begins with "!" must be absent.
func (l *lab) wantNamed(words ...string) {
	l.t.Helper()
	status, member := l.status(), l.member("a")
	wantWords(l.t, "status", strings.Join(status.GetReasons(), "\n"), words)
	if member.GetNode().GetDraining() {
		wantWords(l.t, "blockers", strings.Join(member.GetBlockers(), "\n"), words)
	}
	if status.GetEstimate().GetEta() != nil || member.GetDrain().GetEta() != nil {
		l.t.Errorf("time is left: %v, %v", status.GetEstimate(), member.GetDrain())
	}
	for _, f := range status.GetFindings() {
		must(l.t, remedy.Check(f))
	}
}

func (l *lab) hangDisk(id cluster.NodeID) {
	l.reportHealth(id, 100, &planev1.HealthProblem{Cause: "disk_stalled"})
}

func (l *lab) cutLinks(from cluster.NodeID, to ...cluster.NodeID) {
	for _, id := range to {
		lost := &planev1.LostPeer{Address: l.node(id).Address, Text: "timeout"}
		l.agent(from, func(a *agent) { a.report.LostPeers = append(a.report.LostPeers, lost) })
	}
	l.beat()
}

func TestWaitingMoveNamesItsCause(t *testing.T) {
	failing := cluster.MoveProgress{Phase: cluster.PhaseWaiting, Attempt: 4, LastError: "timeout"}
	hanging := cluster.MoveProgress{Phase: cluster.PhaseCatchingUp, Attempt: 2, Total: 9, LastError: "timeout"}
	for name, tc := range map[string]struct {
		progress cluster.MoveProgress
		fault    func(*lab)
		words    []string
	}{
		"the destination's disk": {fault: func(l *lab) { l.hangDisk("b") },
			words: []string{"waits for node b", "repair the disk of b", "move cancel t/0"}},
		"the source's disk": {hanging, func(l *lab) { l.hangDisk("a") },
			[]string{"waits for node a", "!move cancel", "!MTU"}},
		"a silent destination": {hanging, func(l *lab) { l.agent("b", func(a *agent) { a.silent = true }) },
			[]string{"waits for node b, which sends no heartbeats"}},
		"a link":             {failing, func(l *lab) { l.cutLinks("b", "a") }, []string{"a, which b cannot reach"}},
		"attempts that hang": {hanging, func(*lab) {}, []string{"timeout", "MTU", "move cancel t/0"}},
		"attempts that fail": {failing, func(*lab) {}, []string{"timeout", "MTU", "move cancel t/0"}},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, 1, func(l *lab) {
				move := l.operatorMove(planev1.Cutover_CUTOVER_AUTO)
				if tc.progress.Phase != "" {
					tc.progress.Partition, tc.progress.MoveID = move.Partition, move.MoveID
					l.report("b", tc.progress)
				}
				tc.fault(l)
				l.pass(namedWithin)
				l.wantNamed(tc.words...)
				list, err := l.leader().Moves.ListMoves(l.ctx, &planev1.ListMovesRequest{})
				must(t, err)
				wantWords(t, "moves", list.GetMoves()[0].GetProgress().GetLastError(), tc.words)
			})
		})
	}
}

func TestWaitingDrainBlamesTheCommonSource(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c")
		l.topic("t", 6)
		l.pass(8 * time.Second)
		l.g.OK(l.drain("a"))
		l.pass(time.Second)
		for _, m := range l.moving() {
			l.report(m.Target, cluster.MoveProgress{
				Partition: m.Partition, MoveID: m.MoveID, Phase: cluster.PhaseCatchingUp, Total: 9,
			})
		}
		l.pass(namedWithin)
		l.wantNamed("waits for node a, from which no destination", "MTU", "!check the disks of")
	})
}

func TestWaitingDrainNamesTheOnlyDestination(t *testing.T) {
	stopDriver := func(id cluster.NodeID) func(*lab) {
		return func(l *lab) {
			l.agent(id, func(a *agent) {
				a.report.Stores, a.report.Disks = nil, []*planev1.Disk{{Stores: []string{"redis"}}}
			})
		}
	}
	for words, fault := range map[string]func(*lab){
		"node b, whose driver for the store redis is down": stopDriver("b"),
		"node a, whose driver for the store redis is down": stopDriver("a"),
		"node b, which reports disk_stalled":               func(l *lab) { l.hangDisk("b") },
	} {
		for _, begun := range []bool{false, true} {
			inLab(t, 1, func(l *lab) {
				l.join("a", "b", "c")
				l.has("a", "7.0")
				l.accepted(l.leader().Topics.CreateTopic(l.ctx,
					&planev1.CreateTopicRequest{Name: "db", Partitions: 1, Store: "redis"}))
				if l.has("b", "7.0"); !begun {
					fault(l)
				}
				l.pass(8 * time.Second)
				l.g.OK(l.drain("a"))
				l.pass(time.Second)
				fault(l)
				l.pass(namedWithin)
				l.wantNamed(words, "!agent.stores")
			})
		}
	}
}

func TestWaitingDrainNamesTheNewOwner(t *testing.T) {
	queued := func(r *planev1.HeartbeatRequest, p *planev1.Partition) {
		r.IngressRecords, r.Undelivered = 3, []*planev1.QueuedRecords{{Partition: p, Records: 3}}
	}
	silence := func(l *lab) { l.beat(); l.agent("a", func(a *agent) { a.silent = true }) }
	unanswered := func(r *planev1.HeartbeatRequest, p *planev1.Partition) {
		r.Departure = &planev1.DepartureReport{
			Needs: []*planev1.DepartureNeed{{Kind: "delayed_check", Partition: p, Doubt: "no answer"}},
		}
	}
	for name, tc := range map[string]struct {
		report func(*planev1.HeartbeatRequest, *planev1.Partition)
		fault  func(*lab)
		words  string
	}{
		"unopened":         {nil, func(l *lab) { l.hangDisk("b") }, "repair the disk of b"},
		"queued":           {queued, func(*lab) {}, "owner b does not accept the records of t/"},
		"queued, cut":      {queued, func(l *lab) { l.cutLinks("a", "b") }, "node b, which a cannot reach"},
		"unanswered":       {unanswered, func(*lab) {}, "check that a can connect to b"},
		"silent, itself":   {queued, silence, "waits for node a"},
		"silent, outdated": {unanswered, silence, "!log on b"},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, 1, func(l *lab) {
				for _, m := range startDrain(l, 4) {
					if l.flip(m, tc.report != nil); tc.report != nil {
						l.agent("a", func(a *agent) { tc.report(a.report, wire.PartitionToProto(m.Partition)) })
					}
				}
				tc.fault(l)
				l.pass(namedWithin)
				l.wantNamed(tc.words)
			})
		})
	}
}

func TestNodeThatCannotConnectOutIsBlamedAlone(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		l.join("a", "b", "c", "d")
		l.cutLinks("d", "a")
		l.wantNamed("1 of 3 other agents do not reach node a")
		l.cutLinks("d", "b")
		l.wantNamed("node d cannot reach a, b", "!do not reach")
	})
}

func TestSilentAgentThatAnswersIsNotToldToStart(t *testing.T) {
	inDialledLab(t, 1, func(l *lab, network *fakeNetwork) {
		l.join("a", "b", "c")
		l.agent("b", func(a *agent) { a.silent = true })
		for _, step := range []string{"can connect to the controllers", "start its host"} {
			l.pass(time.Minute)
			wantWords(t, "next step", l.status().GetGroups()[0].GetNextStep(), []string{step})
			network.cut("b", true)
		}
	})
}
