package leader

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (l *lab) registerProcess(nonce string, incarnation uint64, again bool) error {
	_, err := l.leader().Agents.RegisterNode(l.ctx, &planev1.RegisterNodeRequest{
		NodeId: "a", StoreId: "store-a", Incarnation: incarnation, Address: address("a"),
		Process: &planev1.AgentProcess{Nonce: nonce, DataDir: "/" + nonce, WasRegistered: again},
	})
	return err
}

func (l *lab) beatAsProcess(nonce string, incarnation uint64) error {
	_, err := l.leader().Agents.Heartbeat(l.ctx, &planev1.HeartbeatRequest{
		NodeId: "a", Incarnation: incarnation, Process: &planev1.AgentProcess{Nonce: nonce},
	})
	return err
}

func (l *lab) wantConflict(want bool) {
	l.t.Helper()
	status := l.status()
	conflict := func(f *planev1.StatusFinding) bool { return f.GetCause() == "node_conflict" }
	if slices.ContainsFunc(status.GetFindings(), conflict) != want {
		l.t.Fatalf("want a conflict: %t; the status has %v", want, status.GetFindings())
	}
}

func TestI7OnlyTheSameProcessRetriesARegistration(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		must(l.t, l.registerProcess("first", 1, false))
		must(l.t, l.registerProcess("first", 1, false))
		l.wants(cluster.ReasonStaleIncarnation, l.registerProcess("second", 1, false))
		l.wants(cluster.ReasonStaleIncarnation, l.registerProcess("", 1, false))
		l.g.Lead(2)
		synctest.Wait()
		l.wants(cluster.ReasonStaleIncarnation, l.registerProcess("second", 1, false))
		must(l.t, l.beatAsProcess("first", 1))
		l.wants(cluster.ReasonStaleIncarnation, l.beatAsProcess("second", 1))
	})
}

func TestOnlyAnAnsweringCopyRefusesARestart(t *testing.T) {
	directory := cluster.DirectoryDigest("cluster-1", "store-a")
	for name, answer := range map[string]cluster.Process{
		"predecessor":     {Directory: directory, Nonce: "first"},
		"itself":          {Directory: directory, Nonce: "second"},
		"older agent":     {},
		"hang":            {},
		"another disk":    {Directory: cluster.DirectoryDigest("cluster-1", "other"), Nonce: "third"},
		"another cluster": {Directory: cluster.DirectoryDigest("other", "store-a"), Nonce: "third"},
	} {
		t.Run(name, func(t *testing.T) {
			identify := func(ctx context.Context, _ string) cluster.Process {
				if name == "hang" {
					<-ctx.Done()
				}
				return answer
			}
			inLabWith(t, 1, func(c *Config) { c.Identify = identify }, func(l *lab) {
				must(l.t, l.registerProcess("first", 1, false))
				must(l.t, l.beatAsProcess("first", 1))
				if err := l.registerProcess("second", 2, false); name == "predecessor" {
					l.wants(cluster.ReasonForeignStore, err)
				} else {
					must(l.t, err)
				}
				l.wantConflict(name == "predecessor")
			})
		})
	}
}

func TestUnreachableClonesDoNotTakeTurns(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		must(l.t, l.registerProcess("first", 1, false))
		must(l.t, l.registerProcess("second", 2, false))
		must(l.t, l.beatAsProcess("second", 2))
		l.wants(cluster.ReasonBlocked, l.registerProcess("first", 3, true))
		l.wantConflict(false)
		l.pass(time.Second)
		must(l.t, l.beatAsProcess("second", 2))
		l.wantConflict(true)
		l.pass(11 * time.Second)
		must(l.t, l.registerProcess("first", 3, true))
		l.wantConflict(false)
	})
}

func TestReportOfAConflictNeedsTheStoreIDAndRenewsNoLease(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		must(l.t, l.registerProcess("first", 1, false))
		for _, store := range []string{"unknown", "store-a"} {
			_, err := l.leader().Agents.Heartbeat(l.ctx,
				&planev1.HeartbeatRequest{NodeId: "a", Incarnation: 1, DisplacedStoreId: store})
			l.wants(cluster.ReasonStaleIncarnation, err)
			l.wantConflict(store == "store-a")
		}
	})
}
