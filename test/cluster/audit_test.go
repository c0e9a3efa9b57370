package cluster_test

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// auditIs waits until the history shows a state for the audit of a move, and returns its detail.
func (e *env) auditIs(move uint64, want planev1.AuditState) (detail string) {
	e.Helper()
	e.until(fmt.Sprintf("the audit of move %d is %s", move, want), func() error {
		moves, err := e.cluster.API.Moves(e.ctx, true)
		for _, m := range moves.GetHistory() {
			if m.GetMoveId() == move {
				detail = m.GetAudit().GetDetail()
				return harness.Check(m.GetAudit().GetState() == want, "it is %v", m.GetAudit())
			}
		}
		return fmt.Errorf("it is not in the history: %v", err)
	})
	return detail
}

func (e *env) release(process string) {
	e.Helper()
	e.must(harness.DisarmFaults(e.ctx, e.cluster.Process(process)))
}

// moveUnaudited moves a topic's first partition and holds the audit until the source is released.
func (e *env) moveUnaudited(topic string) (move uint64, from, to string) {
	e.Helper()
	from, to = e.way(topic, 0)
	held := e.arm(from, faults.AuditStarting, "block", 0)
	move = e.begin(topic, 0, to)
	e.struck(held)
	e.auditIs(move, planev1.AuditState_AUDIT_STATE_PENDING)
	return move, from, to
}

// The damage changes no metadata, so that only the audit can find it. Both agents crash before it does.
func TestAuditRepairsSilentDamageOfStagedData(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	e.pause()
	from, to := e.way("orders", 0)
	converged := e.arm(to, faults.MoveConverged, "block", 0)
	audit := e.arm(from, faults.AuditStarting, "block", 0)
	move := e.begin("orders", 0, to)
	e.struck(converged)

	topic := e.assignment("orders", 0).GetPartition().GetTopicId()
	staging := strings.Replace(e.cluster.Process(to).Partition(topic, 0), "/partitions/", "/staging/", 1)
	staged, err := filepath.Glob(filepath.Join(staging, "*", "*.log"))
	e.must(err)
	info, err := os.Stat(staged[1])
	e.must(err)
	content, err := os.ReadFile(staged[1])
	e.must(err)
	e.must(os.WriteFile(staged[1], bytes.Replace(content, []byte("0150"), []byte("XXXX"), 1), 0o600))
	e.must(os.Chtimes(staged[1], info.ModTime(), info.ModTime()))
	e.release(to)
	e.struck(audit)
	e.restart(e.cluster.Process(to))
	e.restart(e.cluster.Process(from))

	if detail := e.auditIs(move, planev1.AuditState_AUDIT_STATE_REPAIRED); detail != filepath.Base(staged[1]) {
		t.Errorf("repaired %q, want %s", detail, staged[1])
	}
	e.wants(0, "repaired", "cluster", "moves", "--history")
	e.reclaimed(&planev1.Topic{TopicId: topic}, 0)
	e.wantValues(e.does("topic", "peek", "orders"), numberedValues(0, 300))
	e.wants(0, "300 intact records", "cluster", "partition", "verify", "orders/0")
}

// The log takes two steps. An audit that started again would die at the same point once more.
func TestAuditResumesAfterACrash(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	topic := e.topic("orders", 1)
	e.fill("orders", 80<<20)
	from, to := e.way("orders", 0)
	advanced := e.arm(from, faults.AuditAdvanced, "kill", 0)
	e.armNext(from, faults.AuditAdvanced, 0)
	move := e.begin("orders", 0, to)
	e.diesAt(from, advanced)
	e.auditIs(move, planev1.AuditState_AUDIT_STATE_PASSED)
	e.reclaimed(topic, 0)
}

// The image dates from the freeze. The old copy must keep its offsets, unlike the logs that the source still owns.
func TestAuditPassesAfterTheSourcesDiskIsRolledBack(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	e.does("cluster", "settings", "set", "reclaim_after=1h")
	e.pause()
	from, to := e.way("orders", 0)
	source, image := e.cluster.Process(from), filepath.Join(t.TempDir(), "image")
	dir := filepath.Join(e.cluster.Dir, from)
	installed := e.arm(to, faults.MoveInstalled, "block", 0)
	move := e.begin("orders", 0, to)
	e.struck(installed)
	e.must(source.Kill())
	e.release(to)
	e.moved("orders", 0, to)
	e.must(os.CopyFS(image, os.DirFS(dir)))
	e.starts(source)
	e.auditIs(move, planev1.AuditState_AUDIT_STATE_PASSED)
	e.must(source.Kill())
	e.must(os.RemoveAll(dir))
	e.must(os.CopyFS(dir, os.DirFS(image)))
	e.starts(source)

	if log := source.LogTail(1 << 20); strings.Contains(log, "continuing at new offsets") {
		t.Fatalf("the old copy was renumbered:\n%s", log)
	}
	e.does("cluster", "settings", "set", "reclaim_after=1s")
	e.reclaimed(&planev1.Topic{TopicId: e.assignment("orders", 0).GetPartition().GetTopicId()}, 0)
	e.wantValues(e.does("topic", "peek", "orders"), numberedValues(0, 300))
}

func TestDrainWaitsForTheAudit(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	e.does("cluster", "settings", "set", "reclaim_after=1h")
	move, from, _ := e.moveUnaudited("orders")
	e.does("cluster", "decommission", from, "--yes")
	e.until("only the audit holds the drain", func() error {
		blockers := e.members()[from].GetBlockers()
		return harness.Check(slices.Equal(blockers, []string{"1 move is being audited"}), "blockers: %q", blockers)
	})
	e.release(from)
	e.until(from+" has left", func() error { return harness.Check(e.members()[from] == nil, "it is a member") })
	e.auditIs(move, planev1.AuditState_AUDIT_STATE_PASSED)
}

// An operator gives up a damaged record before the audit has run, while the source, which still has it, is down.
func TestRemedyForAFailedAuditOfALog(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	e.pause()
	move, from, _ := e.moveUnaudited("orders")
	e.corrupt("orders", 150)
	e.wants(1, "damaged", "cluster", "partition", "verify", "orders/0")
	e.must(e.cluster.Process(from).Kill())
	e.wants(0, "the old copy on "+from+" cannot be used", "cluster", "partition", "repair", "orders/0", "--accept-loss")
	e.starts(e.cluster.Process(from))

	problem := e.problem("audit_failed", ".log: the owner lacks record 150")
	e.auditIs(move, planev1.AuditState_AUDIT_STATE_FAILED)
	e.wants(0, "the audit of its move", "cluster", "partition", "copies")
	problem.run().resolved()
	e.says("numbered-record-0150", "topic", "peek", "orders")
	e.reclaimed(&planev1.Topic{TopicId: e.assignment("orders", 0).GetPartition().GetTopicId()}, 0)
}

// idleService is a store named "files" whose service only keeps the file "table" open.
type idleService struct {
	storesDir string
	stop      func()
	// broken is a path. The service does not start while a file exists there.
	broken string
}

// idleService adds an agent with such a store.
func (e *env) idleService(agent string) idleService {
	e.Helper()
	return e.idleServiceIn(agent, e.TempDir())
}

func (e *env) idleServiceIn(agent, storesDir string) idleService {
	e.Helper()
	dir := e.TempDir()
	driver, pid := filepath.Join(dir, "files.yaml"), filepath.Join(dir, "pid")
	stop := fmt.Sprintf("if test -e %[1]s; then kill $(cat %[1]s); rm %[1]s; fi", pid)
	commands := fmt.Sprintf(`version: echo 1
create: echo original > "{directory}"/table
start: test ! -e %[1]s.broken || exit 1; cd "{directory}";
  if ! test -e %[1]s; then sleep 600 3>>table >/dev/null 2>&1 & echo $! > %[1]s; fi
stop: %[2]s
`, pid, stop)
	e.must(os.WriteFile(driver, []byte(commands), 0o600))
	s := idleService{storesDir: storesDir, stop: func() { e.must(exec.Command("sh", "-c", stop).Run()) }}
	s.broken = pid + ".broken"
	e.Cleanup(func() {
		e.cluster.KillAll() // an agent would start the service again
		s.stop()
	})
	e.must2(e.cluster.AddAgent(e.ctx, agent, "--stores", "files=exec:"+driver, "--stores-dir", s.storesDir))
	e.until(agent+" has the store", func() error {
		return harness.Check(len(e.members()[agent].GetNode().GetStores()) == 1, "it has none")
	})
	return s
}

// A file of the frozen copy differs from the one that the destination started on.
func TestRemediesForAFailedAuditOfADirectory(t *testing.T) {
	t.Parallel()
	for _, remedy := range []string{"discard", "replace"} {
		t.Run(remedy, func(t *testing.T) {
			e := start(t, 1, 0, patient...)
			e.pause()
			services := map[string]idleService{"agent-1": e.idleService("agent-1"), "agent-2": e.idleService("agent-2")}
			e.does("topic", "create", "files", "--partitions", "1", "--store", "files")
			e.confirmed("files")
			move, from, to := e.moveUnaudited("files")
			tables, err := filepath.Glob(filepath.Join(services[from].storesDir, "files/active/*/*/table"))
			if err != nil || len(tables) != 1 {
				t.Fatalf("the frozen copy has %v: %v", tables, err)
			}
			e.must(os.WriteFile(tables[0], []byte("differs!\n"), 0o600))
			e.release(from)

			problem := e.problem("audit_failed", "kept in "+filepath.Dir(tables[0]))
			if detail := e.auditIs(move, planev1.AuditState_AUDIT_STATE_FAILED); !strings.Contains(detail, "table") {
				t.Errorf("the result does not name the file: %s", detail)
			}
			e.says("audit failed", "cluster", "events")
			e.until("the metric counts the copy", func() error {
				_, text, err := rest(e.ctx, http.MethodGet, "http://"+e.leader().Address+"/metrics", nil)
				counted := regexp.MustCompile(`naradplane_copies\{kind="audit_failed".*\} 1\n`).MatchString(text)
				return harness.Check(counted, "it does not: %v", err)
			})
			e.says("store replace files/0 --node "+from+" --dir "+filepath.Dir(tables[0]),
				"cluster", "partition", "copies")
			problem.run()
			if remedy == "replace" {
				e.must(e.cluster.Process(to).Kill())
				services[to].stop()
				e.nodeIs(to, planev1.NodeStatus_NODE_STATUS_DEAD)
				replace := regexp.MustCompile(`"naradctl-plane store replace [^"]*"`).FindString(problem.GetText())
				e.does(append(e.advice(replace), "--yes")...)
				e.moved("files", 0, from)
				e.says("no quarantined copies", "cluster", "partition", "copies", "--from", from)
				served, err := filepath.Glob(filepath.Join(services[from].storesDir, "files/*/*/*/table"))
				if err != nil || len(served) != 1 {
					t.Fatalf("the source has %v: %v", served, err)
				}
				e.unchanged(served[0], []byte("differs!\n"))
			} else {
				e.does(append(e.advice(problem.GetText()), "--yes")...)
			}
			problem.resolved()
		})
	}
}
