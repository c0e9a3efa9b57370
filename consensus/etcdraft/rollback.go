package etcdraft

import (
	"errors"
	"fmt"
	"os"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
)

// ErrOlderCopy means that the data directory was rolled back. A rolled-back member must not run, because it could vote
// twice and has lost acknowledged entries.
var ErrOlderCopy = errors.New("the data directory is an older copy of itself")

// rollbackFile marks a directory in which a rollback was detected. The mark is needed because a later leader could not
// detect it again.
const rollbackFile = "older-copy"

// rollbackLinger is how many election timeouts a rolled-back member waits before stopping, so that the leader learns
// why.
const rollbackLinger = 2

// revealsRollback reports whether m shows that this member has lost acknowledged entries. A heartbeat's commit index
// never exceeds what the member has acknowledged to that leader in its term.
func (d *Driver) revealsRollback(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgHeartbeat && m.GetTerm() >= d.Status().GetTerm() && m.GetCommit() > d.lastIndex
}

// checkRollback reports whether this member is rolled back, as shown by m or an earlier message. If so, it stops taking
// part in raft. Loop only.
func (b *Backend) checkRollback(m *raftpb.Message) bool {
	if b.loop.rolledBack != nil {
		return true
	}
	if !b.driver.revealsRollback(m) {
		return false
	}
	b.loop.rolledBack = fmt.Errorf("%w: %s acknowledged entry %d to the leader, but its log ends at %d; %s",
		ErrOlderCopy, b.cfg.Name, m.GetCommit(), b.driver.lastIndex, b.node.rejoin())
	b.loop.stopAt = b.loop.ticks + rollbackLinger*uint64(b.cfg.ElectionTicks)
	b.log.Error("stopping: this controller must not vote", zap.Error(b.loop.rolledBack))
	if err := atomicfile.ReplaceState(b.node.dir.path(rollbackFile),
		[]byte(b.loop.rolledBack.Error()+"\n")); err != nil {
		b.log.Error("the directory could not be marked as outdated: do not restart this controller", zap.Error(err))
	}
	b.transport.endInbound()
	return true
}

// rejoin returns the commands that recover this member.
func (n *Node) rejoin() string {
	return fmt.Sprintf("run %q against another controller, empty %s, and start this one with --join",
		cmdline.ControllersRemove.With(n.cfg.Name, "--force"), n.cfg.DataDir)
}

// checkRollbackMark refuses a directory in which a rollback was detected earlier.
func (n *Node) checkRollbackMark() error {
	if _, err := os.Stat(n.dir.path(rollbackFile)); err != nil {
		return nil
	}
	return fmt.Errorf("%w, as detected by a leader; %s", ErrOlderCopy, n.rejoin())
}

// endInbound closes the inbound streams and refuses further streams. The refusal tells reconnecting peers about the
// rollback.
func (t *transport) endInbound() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.rolledBack = true
	for in := range t.mu.inbound {
		_ = in.conn.Close() // ends its handler
	}
}
