package cluster_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// stagedOrders copies orders/0 with a move that then waits for its cutover.
func (e *env) stagedOrders() (source *harness.Process, to string) {
	e.Helper()
	e.pause()
	e.does("cluster", "settings", "set", "reclaim_after=1s")
	from, to := e.way("orders", 0)
	e.does("cluster", "move", "start", "orders/0", "--to", to, "--cutover", "manual", "--wait")
	return e.cluster.Process(from), to
}

// servesAll waits until orders has each of the first n numbered records at least once, and no copy is left.
func (e *env) servesAll(n int) {
	e.Helper()
	e.until("all records are served", func() error {
		out, _ := e.cli("topic", "peek", "orders")
		got := regexp.MustCompile(`numbered-record-\d+`).FindAllString(out, -1)
		got = slices.Compact(slices.Sorted(slices.Values(got)))
		return harness.Check(slices.Equal(got, numberedValues(0, n)), "%d of %d are", len(got), n)
	})
	e.says("no quarantined copies", "cluster", "partition", "copies")
}

func TestI9CancelKeepsTheOnlyCopyOfALog(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	source, to := e.stagedOrders()
	e.wants(0, "no quarantined copies", "cluster", "partition", "copies")
	_, files := e.filesOf("orders")
	e.must(source.Kill())
	e.must(os.RemoveAll(filepath.Dir(files[0])))
	e.starts(source)

	e.says("has made this copy from "+source.Name, "cluster", "partition", "copies")
	refusal := e.says("move cancel orders/0", "cluster", "partition", "repair", "orders/0")
	e.wants(0, to+" keeps its copy", e.advice(refusal)...)
	e.restartAgent(to)
	e.statusDetails("keeps what a move had copied of orders/0")
	e.wants(3, "is kept until the owner confirms", "cluster", "partition", "discard", "orders/0", "--from", to, "--yes")
	e.follow(e.says(to+" keeps a copy of orders/0", "cluster", "partition", "repair", "orders/0"))

	e.problem("diverged", "node "+to+" keeps an old copy of orders/0").run().resolved()
	e.servesAll(300)
	e.awaitOK()
}

func TestI9ForgettingTheSourceKeepsACancelledCopy(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	e.does("cluster", "settings", "set", "force_promote_after=1h")
	source, to := e.stagedOrders()
	e.must(source.Kill())
	e.restartAgent(to)
	e.nodeIs(source.Name, planev1.NodeStatus_NODE_STATUS_DEAD)
	e.says(to+" holds", "cluster", "members", "forget", source.Name, "--dry-run")
	e.wants(3, to+" holds", "cluster", "members", "forget", source.Name, "--accept-loss")
	e.does("cluster", "move", "cancel", "orders/0")
	e.says(to+" may have another copy of orders/0", "cluster", "members", "forget", source.Name, "--dry-run")
	e.does("cluster", "members", "forget", source.Name, "--accept-loss")

	e.problem("diverged", "node "+to+" keeps an old copy of orders/0").run().resolved()
	e.servesAll(300)
}

// The move must continue, but not over the records that the source has lost.
func TestI9MoveDoesNotOverwriteRecordsThatItsSourceLost(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	source, _ := e.filesOf("orders")
	rollBack := e.backUp(source)
	e.does(append([]string{"produce", "orders", "--agent", source.Address}, numberedValues(300, 400)...)...)
	e.says("-0399", "topic", "peek", "orders")
	_, to := e.stagedOrders()
	rollBack()

	e.problem("diverged", "node "+to+" keeps an old copy of orders/0").run().resolved()
	e.servesAll(400)
	e.does("cluster", "move", "cutover", "orders/0", "--wait")
	e.moved("orders", 0, to)
	e.servesAll(400)
}

func TestRepairUsesTheCopyOfARunningMove(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	_, to := e.stagedOrders()
	e.corrupt("orders", 150)
	e.wants(0, "restored 1 record (offset 150) from the move's copy on "+to,
		"cluster", "partition", "repair", "orders/0")
	e.does("cluster", "move", "cancel", "orders/0")
	e.servesAll(300)
	e.awaitOK()
}

func TestI9IncompleteCopyOfAServiceOutlivesItsSource(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 0, patient...)
	e.pause()
	services := map[string]idleService{"agent-1": e.idleService("agent-1"), "agent-2": e.idleService("agent-2")}
	e.does("topic", "create", "files", "--partitions", "1", "--store", "files")
	e.confirmed("files")
	from, to := e.way("files", 0)
	staged := e.arm(to, faults.MoveFileStaged, "block", 0)
	e.begin("files", 0, to)
	e.struck(staged)
	e.must(e.cluster.Process(from).Kill())
	services[from].stop()
	e.restartAgent(to)
	e.nodeIs(from, planev1.NodeStatus_NODE_STATUS_DEAD)
	e.does("store", "replace", "files/0", "--node", to, "--fresh", "--yes")

	e.statusDetails("whose copy is incomplete")
	tables, err := filepath.Glob(filepath.Join(services[to].storesDir, "files/quarantine*/*/away/table"))
	if err != nil || len(tables) != 1 {
		t.Fatalf("the kept copy has %v: %v", tables, err)
	}
	e.unchanged(tables[0], []byte("original\n"))
}

// Both hosts fail during a later pass, and the source loses what that pass has staged.
func TestI9RecordsOfAnInterruptedPassAreNotOverwritten(t *testing.T) {
	t.Parallel()
	e := startWithRecords(t, 2)
	source, to := e.stagedOrders()
	_, before := e.filesOf("orders")
	staged := e.arm(to, faults.MoveSealedSynced, "block", 0)
	e.numbered("orders", source, 300, 400)
	e.struck(staged)
	e.must(e.cluster.Process(to).Kill())
	e.numbered("orders", source, 400, 500) // with a later segment, the loss is damage and not a rollback
	e.says("-0499", "topic", "peek", "orders")
	e.must(source.Kill())
	_, files := e.filesOf("orders")
	e.must(os.Truncate(files[len(before)], 0))
	e.starts(e.cluster.Process(to), source)

	e.says("from the move's copy on "+to, "cluster", "partition", "repair", "orders/0")
	e.servesAll(500)
}

// The controllers are lost together with the source, and their backup predates the topic.
func TestI9StagedCopyOfATopicThatARestoreLostIsReported(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	backup := e.snapshot()
	e.create("orders", 1)
	owner, _ := e.filesOf("orders")
	e.numbered("orders", owner, 0, 100)
	source, to := e.stagedOrders()
	e.must(source.Kill())
	e.disaster(backup)
	e.says("would lose", "cluster", "members", "forget", source.Name, "--dry-run")
	e.says("forgotten", "cluster", "members", "forget", source.Name, "--accept-loss")

	orphan := e.problem("orphaned", "node "+to+" keeps an old copy of orders/0")
	if !e.storesNumbered(e.cluster.Process(to)) {
		t.Fatal("the records are gone")
	}
	e.says("is removed", append(e.advice(orphan.next()), "--yes")...)
	orphan.resolved()
	e.says("no quarantined copies", "cluster", "partition", "copies")
	e.awaitOK()
}
