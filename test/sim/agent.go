package sim

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/nodeagent"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	"github.com/naradctl/naradctl-plane/nodeagent/directory"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/nodeagent/stores"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// agentHost is a node that runs the whole nodeagent.Agent, assembled as in the daemon. Of node it uses the disks, the
// stores, the service and the data plane.
type agentHost struct {
	*node
	agent nodeagent.Scheduled
	// pinned keeps random crashes and restarts away from the host.
	pinned bool
	// decommissioned is set from the node's removal until its disk is wiped.
	decommissioned bool
	// beats counts the heartbeats of this process that the leader has accepted.
	beats int
	// fullUntil is until when the disk is above high_disk_percent.
	fullUntil time.Duration
}

// gaugedFS reports the host's disk usage.
type gaugedFS struct {
	vfs.FS
	h *agentHost
}

// GetDiskUsage implements vfs.FS.
func (f gaugedFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	const total = 100 << 30
	used := uint64(total / 10)
	if f.h.w.now < f.h.fullUntil {
		used = total / 100 * 95
	}
	return vfs.DiskUsage{TotalBytes: total, UsedBytes: used, AvailBytes: total - used}, nil
}

// start starts the agent's process on the host's disks.
func (h *agentHost) start() {
	if h.up() || h.lost || h.decommissioned {
		return
	}
	w := h.w
	w.log("%s starts", h.id)
	h.life, h.router, h.beats = w.newLife(string(h.id)), dataplane.NewRouter(), 0
	life := h.life
	err := h.assemble()
	if err == nil {
		err = h.agent.Start(context.Background(), h.exited)
	}
	if err != nil {
		w.violated("I2", "%s does not start: %v", h.id, err)
		life.end()
		return
	}
	life.spawn(h.watch)
	life.spawn(func(p *proc) {
		for {
			p.sleep(time.Second)
			h.directories.Look()
		}
	})
	h.plane.DriveDirect(directRuntime{h.node, life})
	h.plane.Drive(func(p cluster.PartitionID) { life.spawn(func(q *proc) { h.deliver(q, p) }) })
}

// exited is called when the agent ends by itself, which only a decommissioned one may.
func (h *agentHost) exited(err error) {
	if !h.decommissioned || !errors.Is(err, nodeagent.ErrRemoved) {
		h.w.violated("I7", "%s exits: %v", h.id, err)
	}
}

func (h *agentHost) assemble() (err error) {
	cfg := nodeagent.DefaultConfig()
	cfg.NodeID, cfg.DataDir, cfg.Listen, cfg.HeartbeatInterval = h.id, "/agent", h.address(), heartbeatEvery
	h.agent, err = nodeagent.NewScheduled(cfg,
		nodeagent.Deps{FS: gaugedFS{h.dbmem, h}, Log: h.logger(), OpenStore: h.openStores},
		nodeagent.Scheduler{
			Runtime: runtime{h.life, clock{w: h.w, offset: time.Second}}, Peers: peers{h.node},
			Sleep:       sleepProc,
			Controllers: leaderClient{h: h}, Audits: leaderClient{h: h},
		})
	if err != nil {
		return err
	}
	plane := dataplane.DefaultConfig()
	plane.DispatchMemory, plane.RerouteAfter = 1<<20, h.w.opts.reroute
	h.plane, err = dataplane.New(plane, dataplane.Deps{
		DB: h.agent.Pebble(), Prefix: []byte(nodeagent.IngressPrefix), Router: h.router, Self: h.id,
		Logs: dataplane.StoreLogs(h.store, h.agent.Want), Store: h.store, LeaseTTL: h.agent.LeaseTTL,
		ConfirmOpened: h.agent.ConfirmOpened, KeptCopy: h.agent.KeptCopy, AcceptsProduce: h.agent.AcceptsProduce,
		MoveCopy:   h.agent.MoveCopy,
		MovesEnded: h.agent.MovesEnded,
	})
	if err != nil {
		return err
	}
	h.agent.Attach(nodeagent.Plane{Routes: h.router, Ingress: h.plane, Producer: h.plane})
	server, mux := connect.NewServer(wire.Errors), http.NewServeMux()
	h.plane.Register(server)
	h.all.Register(server)
	h.agent.Handlers(mux, server)
	connecthttp.Mount(mux, server)
	h.handler = mux
	return nil
}

func (h *agentHost) openStores(lease store.LeaseCheck) (_ *stores.Stores, err error) {
	h.store, err = partitionlog.Open(partitionlog.Options{
		Dir: "/data", FS: h.mem, SegmentBytes: h.w.opts.segment, RetentionInterval: -1, Lease: lease,
		Renumbered: func(p cluster.PartitionID, missing uint64) { h.agent.Renumbered(p, missing) },
	})
	if err != nil {
		return nil, err
	}
	topic := func(p cluster.PartitionID) cluster.Topic { t, _ := h.router.TopicByID(p.Topic); return t }
	h.directories, err = directory.Open(directory.Options{
		// The struct hides the service's replication, so that a staged copy is on disk.
		Dir: h.files + "/store", Driver: struct{ driver.Driver }{h.service}, Log: h.logger(), Unwatched: true,
		Name: func(p cluster.PartitionID) (string, bool) {
			return cluster.FormatPartition(topic(p).Name, p.Index), topic(p).ID != 0
		},
		Adopted: func(p cluster.PartitionID) (string, error) {
			if t := topic(p); t.ID == 0 || t.Adopted.Path != "" && t.Adopted.Node != h.id {
				return "", cluster.Errorf(cluster.ReasonBlocked, "the files of %s are not known to be here", p)
			}
			return topic(p).Adopted.Path, nil
		},
		TopicAdopted: func(p cluster.PartitionID) bool { return topic(p).Adopted.Path != "" },
		Destination: func(p cluster.PartitionID, m cluster.MoveID) (string, error) {
			return h.agent.Destination(p, m)
		},
	})
	if err != nil {
		return nil, errors.Join(err, h.store.Shutdown())
	}
	h.directories.Look()
	h.all = stores.New(h.store, map[string]stores.Other{filesStore: h.directories}, h.router.TopicByID)
	return h.all, nil
}

// logger returns a logger that bypasses the trace's hash, because the agent logs from goroutines and in map order.
func (h *agentHost) logger() *zap.Logger {
	if h.w.opts.Trace == nil {
		return zap.NewNop()
	}
	enc := zapcore.NewConsoleEncoder(zapcore.EncoderConfig{NameKey: "name", MessageKey: "message"})
	core := zapcore.NewCore(enc, zapcore.Lock(zapcore.AddSync(h.w.opts.Trace)), zap.InfoLevel)
	return zap.New(core).Named(fmt.Sprintf("%10s %s", "", h.id))
}

// stop kills the process. If powerCut is set, the service ends too, and some unsynced writes are lost.
func (h *agentHost) stop(powerCut bool) {
	if powerCut {
		h.service.end()
	}
	if !h.up() {
		return
	}
	h.w.log("%s stops, power cut %t", h.id, powerCut)
	h.life.end()
	h.stoppedAt = h.w.now
	mem, dbmem := h.mem.Restart(), h.dbmem
	if powerCut {
		mem, dbmem = h.mem.PowerCut(h.w.powerCut), h.dbmem.PowerCut(nil)
	}
	if err := h.agent.Close(); err != nil {
		h.w.violated("I2", "%s: close: %v", h.id, err)
	}
	h.mem, h.dbmem = mem, dbmem
}

// watch polls the controller for changes, and filters them as the node's watch does.
func (h *agentHost) watch(p *proc) {
	var after cluster.Revision
	apply := func(reset bool, rev cluster.Revision, changes []cluster.Change) {
		own := slices.DeleteFunc(slices.Clone(changes), func(c cluster.Change) bool {
			return !leading.SeenByNode(h.id, c)
		})
		if h.agent.Apply(reset, rev, own, changes) {
			after = rev
		}
	}
	for {
		p.sleep(p.w.between(50*time.Millisecond, 400*time.Millisecond))
		c, from := p.w.ctls[0], after
		a, ok := call(p, h.host, c.host, callTimeout, func(reply func(watchAnswer)) {
			if c.up() && c.leads() && c.driver.OwnTermApplied() { // a snapshot is linearizable
				reply(c.watched(from, from == 0))
			}
		})
		switch {
		case !ok:
		case a.compacted:
			after = 0
		case a.reset:
			apply(true, a.revision, a.changes)
		default:
			for _, rc := range a.revisions {
				apply(false, rc.Revision, rc.Changes)
			}
		}
	}
}
