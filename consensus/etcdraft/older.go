package etcdraft

import (
	"errors"
	"fmt"
	"os"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
)

// ErrOlderCopy means that the data directory was rolled back. The member must not run: it could vote twice, and it
// lacks entries that it has acknowledged.
var ErrOlderCopy = errors.New("the data directory is an older copy of itself")

// rollbackFile marks a directory in which a rollback was detected. The mark is needed because a later leader could not
// detect it again.
const olderFile = "older-copy"

// rollbackLinger is how many election timeouts a rolled-back member waits before stopping, so that the leader learns
// why.
const lingerOlder = 2

// revealsRollback reports whether m shows that this member has lost acknowledged entries. A heartbeat's commit index
// never exceeds what the member has acknowledged to that leader in its term.
func (d *Driver) forgot(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgHeartbeat && m.GetTerm() >= d.Status().GetTerm() && m.GetCommit() > d.lastIndex
}

// checkRollback reports whether this member is rolled back, as shown by m or an earlier message. If so, it stops taking
// part in raft. Loop only.
func (b *Backend) older(m *raftpb.Message) bool {
	if b.loop.older != nil {
		return true
	}
	if !b.driver.forgot(m) {
		return false
	}
	b.loop.older = fmt.Errorf("%w: %s acknowledged entry %d to the leader, but its log ends at %d; %s",
		ErrOlderCopy, b.cfg.Name, m.GetCommit(), b.driver.lastIndex, b.node.rejoin())
	b.loop.olderUntil = b.loop.ticks + lingerOlder*uint64(b.cfg.ElectionTicks)
	b.log.Error("stopping: this controller must not vote", zap.Error(b.loop.older))
	if err := atomicfile.ReplaceState(b.node.dir.path(olderFile), []byte(b.loop.older.Error()+"\n")); err != nil {
		b.log.Error("the directory could not be marked as outdated: do not restart this controller", zap.Error(err))
	}
	b.transport.endInbound()
	return true
}

// rejoin returns the commands that recover this member.
func (n *Node) rejoin() string {
	return fmt.Sprintf("run \"naradctl-plane cluster controllers remove %s --force\" against another controller, "+
		"empty %s, and start this one with --join",
		n.cfg.Name, n.cfg.DataDir)
}

// checkRollbackMark refuses a directory in which a rollback was detected earlier.
func (n *Node) checkOlder() error {
	if _, err := os.Stat(n.dir.path(olderFile)); err != nil {
		return nil
	}
	return fmt.Errorf("%w, as detected by a leader; %s", ErrOlderCopy, n.rejoin())
}

// endInbound closes the inbound streams and refuses new ones, so that peers learn of the rollback when they reconnect.
func (t *transport) endInbound() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.older = true
	for in := range t.mu.inbound {
		_ = in.conn.Close() // ends its handler
	}
}
