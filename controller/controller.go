// Package controller assembles a controller, which decides: it sets targets, grants handoffs and removes drained
// nodes. It never copies partition data, and it does not choose a consensus backend or open a listener.
//
// To run one, start a [consensus.Backend] with a [StateMachine], pass both to [New], call the controller's Run method,
// and serve the handler that [NewServer] returns. The example shows these steps.
//
// This package only forwards the names that such a program needs. The code is in the packages below internal:
//
//   - leader runs the leader loop and implements the unary RPCs.
//   - api forwards requests to the leader and serves watches.
//   - liveness tracks heartbeats, leases and reachability, in memory.
//   - snapshot holds immutable copies of the replicated and the in-memory state.
//   - drain decides from a snapshot whether a node may leave.
//   - report derives status, lists, estimates and gauges from a snapshot.
//   - backupplan decides which agents get the controllers' backups, and when.
//   - netcheck decides whether the leader's own network is faulty.
package controller

import (
	"context"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/controller/internal/api"
	"github.com/naradctl/naradctl-plane/controller/internal/leader"
	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

type (
	// Controller runs the leader loop. Its fields are the services that implement the unary RPCs.
	Controller = leader.Controller
	// Config configures a Controller. Start from DefaultConfig.
	Config = leader.Config
	// Name is the type of Config.Name. A controller has the same name as its member of the consensus backend.
	Name = cluster.ControllerName
	// ClusterID is the type of Config.ClusterID. All controllers of a cluster have the same ID, which never changes.
	ClusterID = cluster.ClusterID
	// StateMachine lets a consensus backend apply its log to an fsm.Machine.
	StateMachine = leader.StateMachine

	// Agent is the API of one agent, which Config.Agent returns.
	Agent = leader.Agent
	// Daemon names the agent or controller that Config.Dial checks.
	Daemon = leader.Daemon
	// Obstacle is the error of Config.Dial for a daemon that answers, but cannot take part in the cluster.
	Obstacle = liveness.Obstacle

	// AgentService implements an agent's registration and heartbeats.
	AgentService = leader.AgentService
	// HandoffService implements the steps of a move that agents ask the leader to commit.
	HandoffService = leader.HandoffService

	// Server is the HTTP handler of a controller's API. It forwards requests to the leader and serves watches.
	Server = api.Server
	// ServerDeps holds a Server's dependencies and limits.
	ServerDeps = api.Deps
)

// DefaultConfig returns the defaults.
func DefaultConfig() Config { return leader.DefaultConfig() }

// New returns a controller for a started backend and the machine to which that backend applies its log. log may be
// nil. The caller closes backend and machine.
func New(cfg Config, backend consensus.Backend, machine *fsm.Machine, log *zap.Logger) *Controller {
	return leader.New(cfg, backend, machine, log)
}

// NewServer returns the API of a controller.
func NewServer(deps ServerDeps) (*Server, error) { return api.New(deps) }

// WithActor attributes the commands proposed with ctx to actor. The default actor is the leader.
func WithActor(ctx context.Context, actor cluster.Actor) context.Context {
	return leader.WithActor(ctx, actor)
}

// SeenByNode reports whether a node's watch delivers a change.
func SeenByNode(node cluster.NodeID, c cluster.Change) bool { return api.SeenByNode(node, c) }

// The name and help text of the freeze histogram, with which a daemon can publish it before the first move.
const (
	FreezeMetric = leader.FreezeMetric
	FreezeHelp   = leader.FreezeHelp
)

// FreezeBounds returns the freeze histogram's buckets, in seconds.
func FreezeBounds() []float64 { return leader.FreezeBounds() }
