package transfer

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func unavailablePeer(w http.ResponseWriter, _ *http.Request) {
	w.WriteHeader(http.StatusServiceUnavailable)
}

func TestI9AnAbsentOwnerConfirmsNothing(t *testing.T) {
	n := nodeCalling(t, unavailablePeer)
	for want, owner := range map[string]*cluster.Node{"has no owner": nil, "cannot be asked": {ID: "b"}} {
		err := n.confirmOwner(t.Context(), owner, cluster.PartitionID{Topic: 3})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// lostArrival is a destination that has no record of any move.
type lostArrival struct{ auditService }

func (lostArrival) GetArrival(context.Context, *nodev1.GetArrivalRequest) (*nodev1.GetArrivalResponse, error) {
	return nil, cluster.NotFound("no such move")
}

// The error decides how an audit continues: the audit waits for a dead owner, and fails if the record is gone.
func TestAuditWithoutTheRecordOfTheArrival(t *testing.T) {
	server, mux := connect.NewServer(wire.Errors), http.NewServeMux()
	nodev1connect.RegisterAuditServiceHandler(server, lostArrival{})
	connecthttp.Mount(mux, server)
	for name, c := range map[string]struct {
		owner       cluster.Node
		destination http.HandlerFunc
		want        error
	}{
		"destination removed": {cluster.Node{ID: "c", Status: cluster.NodeAlive}, unavailablePeer, errNoArrival},
		"destination dead":    {cluster.Node{ID: "b", Status: cluster.NodeDead}, unavailablePeer, errOwnerDead},
		"record lost":         {cluster.Node{ID: "b", Status: cluster.NodeAlive}, mux.ServeHTTP, errNoArrival},
	} {
		r := &Reclaimer{Node: nodeCalling(t, c.destination)}
		r.address = func(id cluster.NodeID) (string, bool) { return "", id == c.owner.ID }
		m := Marker{Partition: cluster.PartitionID{Topic: 3}, MoveID: 9, Destination: "b"}
		_, err := r.compareArrival(t.Context(), nil, m, store.Copy{}, MoveView{Owner: &c.owner})
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestInvalidAuditRequestIsRefused(t *testing.T) {
	logs, err := partitionlog.Open(partitionlog.Options{FS: vfs.NewMem(), Dir: "store"})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, logs.Shutdown()) })
	for want, c := range map[string]struct {
		store store.PartitionStore
		move  cluster.MoveID
		size  uint64
	}{
		"move id must be set":       {logs, 0, 1},
		"is not a log":              {struct{ store.PartitionStore }{logs}, 9, 1},
		"is not the size of a file": {logs, 9, math.MaxInt64 + 1},
	} {
		s := &Source{}
		s.cfg.Node = nodeCalling(t, unavailablePeer)
		s.cfg.Store = c.store
		_, err := auditService{s}.AuditLog(t.Context(), &nodev1.AuditLogRequest{
			Move: moveRef(cluster.PartitionID{Topic: 3}, c.move), Segments: []*nodev1.SegmentDigest{{Size: c.size}},
		})
		if cluster.ReasonOf(err) != cluster.ReasonInvalid || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want INVALID with %q", err, want)
		}
	}
}
