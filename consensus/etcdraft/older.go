package etcdraft

import (
	"errors"
	"fmt"
	"os"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
)

// ErrOlderCopy: the data directory was set back to an earlier time. Who goes on with it votes twice, and lacks what it
// has acknowledged: the others count on both.
var ErrOlderCopy = errors.New("the data directory is an older copy of itself")

// olderFile is in a directory that was found to be an older copy. The next leader has no means to find it out.
const olderFile = "older-copy"

// lingerOlder is how many election time-outs a member waits after it was found on an older copy, so that the leader
// learns why it ends.
const lingerOlder = 2

// forgot says whether m shows that this member has acknowledged more than it has: a leader names no entry in a
// heartbeat that the member has not confirmed to it, in its term.
func (d *Driver) forgot(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgHeartbeat && m.GetTerm() >= d.Status().GetTerm() && m.GetCommit() > d.lastIndex
}

// older says whether this member runs on an older copy of its directory, which m may show. It takes no part any more
// then. Loop only.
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

// rejoin is the remedy, as commands.
func (n *Node) rejoin() string {
	return fmt.Sprintf("run \"naradctl-plane cluster controllers remove %s --force\" against another controller, "+
		"empty %s, and start this one with --join",
		n.cfg.Name, n.cfg.DataDir)
}

// checkOlder refuses a directory that was found to be an older copy.
func (n *Node) checkOlder() error {
	if _, err := os.Stat(n.dir.path(olderFile)); err != nil {
		return nil
	}
	return fmt.Errorf("%w, as detected by a leader; %s", ErrOlderCopy, n.rejoin())
}

// endInbound has the others ask anew whether they may send.
func (t *transport) endInbound() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.older = true
	for in := range t.mu.inbound {
		_ = in.conn.Close() // ends its handler
	}
}
