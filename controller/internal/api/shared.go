package api

import (
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// sharedRevisions is the number of recent revisions whose messages are cached.
const sharedRevisions = 64

// encodedEvent holds one watch event in both wire forms. It is shared between watches and must not be modified.
type encodedEvent struct {
	revision cluster.Revision
	node     *planev1.WatchNodeResponse
	routes   *planev1.WatchRoutesResponse
}

func snapshotPart(at cluster.Revision, part *planev1.Snapshot) *encodedEvent {
	return &encodedEvent{
		revision: at,
		node: &planev1.WatchNodeResponse{
			Revision: uint64(at), Event: &planev1.WatchNodeResponse_Snapshot{Snapshot: part},
		},
		routes: &planev1.WatchRoutesResponse{
			Revision: uint64(at), Event: &planev1.WatchRoutesResponse_Snapshot{Snapshot: part},
		},
	}
}

// delta converts a revision's changes. It returns nil if none of them has a wire form.
func delta(at cluster.Revision, changes []cluster.Change) *encodedEvent {
	d := &planev1.Delta{}
	for _, c := range changes {
		if m := wire.ChangeToProto(c); m != nil {
			d.Changes = append(d.Changes, m)
		}
	}
	if len(d.Changes) == 0 {
		return nil
	}
	return &encodedEvent{
		revision: at,
		node:     &planev1.WatchNodeResponse{Revision: uint64(at), Event: &planev1.WatchNodeResponse_Delta{Delta: d}},
		routes: &planev1.WatchRoutesResponse{
			Revision: uint64(at), Event: &planev1.WatchRoutesResponse_Delta{Delta: d},
		},
	}
}

func progress(at cluster.Revision) *encodedEvent {
	return &encodedEvent{
		revision: at,
		node: &planev1.WatchNodeResponse{
			Revision: uint64(at), Event: &planev1.WatchNodeResponse_Progress{Progress: &planev1.Progress{}},
		},
		routes: &planev1.WatchRoutesResponse{
			Revision: uint64(at), Event: &planev1.WatchRoutesResponse_Progress{Progress: &planev1.Progress{}},
		},
	}
}

// messageCache caches the messages of the newest revisions. It is safe for concurrent use.
type messageCache [sharedRevisions]atomic.Pointer[encodedEvent]

// of returns the messages for all changes of a revision.
func (c *messageCache) of(rc cluster.RevisionChanges) *encodedEvent {
	slot := &c[uint64(rc.Revision)%sharedRevisions]
	if m := slot.Load(); m != nil && m.revision == rc.Revision {
		return m
	}
	m := delta(rc.Revision, rc.Changes)
	slot.Store(m) // concurrent callers store equal values
	return m
}
