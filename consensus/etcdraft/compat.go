package etcdraft

import (
	"sync"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/naradctl/naradctl-plane/internal/host/datadir"
)

// Released API that only other modules use.

// FirstIndex is the earlier name of BootstrapIndex.
const FirstIndex = BootstrapIndex

// ErrInUse means that another process holds the data directory.
var ErrInUse = datadir.ErrInUse

// segmentSizeOnce guards the WAL library's process-wide segment size, which must not change once a log is open.
var segmentSizeOnce sync.Once

func setSegmentSize(size int64) {
	segmentSizeOnce.Do(func() {
		if size != 0 {
			wal.SegmentSizeBytes = size
		}
	})
}

// ClusterID returns the cluster's id, or "" before bootstrap.
func (n *Node) ClusterID() string { return n.dir.bootstrap().GetClusterId() }

// ProcessReady persists and applies all pending work in the caller's goroutine.
func (d *Driver) ProcessReady() (out []*raftpb.Message, reads []raft.ReadState, applied []AppliedEntry, err error) {
	for {
		w, ok := d.Ready()
		if !ok {
			return out, reads, applied, nil
		}
		out, reads = append(out, w.Messages...), append(reads, w.Reads...)
		if w.Append != nil {
			if err := d.Persist([]*raftpb.Message{w.Append}, nil); err != nil {
				return out, reads, applied, err
			}
			out = append(out, d.Persisted([]*raftpb.Message{w.Append})...)
		}
		if w.Apply != nil {
			a, err := d.Apply([]*raftpb.Message{w.Apply})
			if err != nil {
				return out, reads, applied, err
			}
			d.Applied(a)
			applied = append(applied, a.Entries...)
		}
	}
}
