package sim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// incidentsEvery selects the seeds that also run the incident scenario.
const incidentsEvery = 4

// incidents is a scenario in which whole agents (agent.go) go through a few incidents that leave copies behind. After
// each, an operator who knows only the cluster status follows its advice (advice.go), and every acknowledged record
// must be served again (served.go). A run has either logs or services.
type incidents struct {
	w        *World
	hosts    []*agentHost
	services bool
	settings cluster.Settings
	// writing is set while an incident lasts.
	writing bool
	// replaced is set from a replacement until its incident has been recovered from. Two servers may then run.
	replaced bool
	// serial numbers the records, and the directories that the operator creates.
	serial  int
	covered map[string]int
	// draining marks the nodes that are being decommissioned.
	draining map[cluster.NodeID]bool
	accounts
}

// runIncidents runs the scenario in a new world, inside a synctest bubble.
func (w *World) runIncidents() {
	in := &incidents{w: w, services: w.rng.IntN(2) == 0, covered: map[string]int{}, accounts: newAccounts()}
	in.draining = map[cluster.NodeID]bool{}
	w.began, w.incidents, w.faultsOver = time.Now(), in, true
	w.restores = &restores{w: w, bases: []cluster.Revision{0}, survival: newSurvival()}
	if err := w.restores.startController(1, nil); err != nil {
		w.violated("I1", "boot: %v", err)
		return
	}
	for _, n := range w.nodes {
		h := &agentHost{node: n}
		in.hosts = append(in.hosts, h)
		w.after(2500*time.Millisecond, h.start) // a cluster without nodes takes the newest feature level
	}
	done := false
	w.ops.at.life.spawn(func(p *proc) { in.operate(p); done = true })
	w.ops.at.life.spawn(in.write)
	w.ops.at.life.spawn(in.crashAgents)
	w.ops.at.life.spawn(in.watchHolds)
	if !w.runUntil(time.Hour, func() bool { return done }) {
		w.violated("liveness", "the incidents do not end")
	}
	for _, h := range in.hosts {
		h.stop(true)
	}
}

// coverage returns what has happened. in may be nil.
func (in *incidents) coverage() map[string]int {
	if in == nil {
		return nil
	}
	return in.covered
}

func (in *incidents) cover(what string) {
	in.w.log("%s", what)
	in.covered[what]++
}

func (in *incidents) operate(p *proc) {
	w := in.w
	if err := in.setUp(p); err != nil {
		w.violated("I1", "set up: %v", err)
		return
	}
	kinds := []func(*proc){in.rollBackDisk, in.rollBackDisk, in.forgetLiveDisk, in.restoreController, in.rollBackSource}
	if in.services {
		kinds = []func(*proc){in.fillDiskDuringHold, in.loseSource, in.loseOwner,
			in.runWithoutController, in.rebootReplacedOwner, in.rebootFrozenSource}
	}
	for _, kinds := range [][]func(*proc){kinds, kinds, in.decommissions()} {
		if err := in.setPaused(p, true); err != nil {
			w.violated("I1", "pause: %v", err)
		}
		in.writing, w.faultsOver = true, false
		p.sleep(w.between(time.Second, 2*time.Second))
		pick(w, kinds)(p)
		p.sleep(w.between(0, 3*time.Second))
		in.writing, w.faultsOver = false, true
		w.net.heal()
		for _, h := range in.hosts {
			h.pinned = false
			h.start()
		}
		in.recover(p)
		in.replaced = false
		in.checkOneServer()
	}
}

// setUp creates a log topic, or adopts a directory.
func (in *incidents) setUp(p *proc) error {
	w := in.w
	for slices.ContainsFunc(in.hosts, func(h *agentHost) bool { return h.beats < 2 }) {
		p.sleep(200 * time.Millisecond)
	}
	in.settings = simSettings(w)
	in.settings.ReclaimAfter = w.between(time.Second, 12*time.Second)
	in.settings.ReclaimAdoptedAfter = w.between(15*time.Second, 30*time.Second)
	err := in.setPaused(p, true)
	switch h := pick(w, in.hosts); {
	case err != nil:
	case in.services:
		err = in.adoptDirectory(p, "t", h, in.newDirectory(h, nil))
	default:
		err = in.onLeader(p, func(ctx context.Context, c *leading.Controller) error {
			req := &planev1.CreateTopicRequest{Name: "t", Partitions: 1 + w.rng.Uint32N(3)}
			return errorOf(c.Topics.CreateTopic(ctx, req))
		})
	}
	p.sleep(2 * time.Second)
	return err
}

// setPaused applies the settings. The planner is paused during incidents, so that only they start moves.
func (in *incidents) setPaused(p *proc, paused bool) error {
	in.settings.RebalancePaused = paused
	return in.onLeader(p, func(ctx context.Context, c *leading.Controller) error {
		req := &planev1.UpdateSettingsRequest{Settings: wire.SettingsToProto(in.settings)}
		return errorOf(c.Settings.UpdateSettings(ctx, req))
	})
}

// write adds records to the topic while an incident lasts. A service accepts them on any host on which it runs.
func (in *incidents) write(p *proc) {
	w := in.w
	for {
		p.sleep(w.between(50*time.Millisecond, 400*time.Millisecond))
		if !in.writing {
			continue
		}
		in.serial++
		key := fmt.Sprintf("<%d>", in.serial)
		if in.services {
			in.checkOneServer()
			for _, h := range in.hosts {
				if at := h.service.parts["t/0"]; at != nil && at.file != nil && !in.acked[key] {
					_, err := at.file.WriteString(key + "\n")
					in.acked[key] = err == nil
				}
			}
			continue
		}
		h := pick(w, in.hosts)
		if _, known := h.router.Topic("t"); !h.up() || !known {
			continue
		}
		req := &nodev1.ProduceRequest{
			Topic: "t", Records: []*nodev1.ProduceRecord{{Key: []byte(key), Value: make([]byte, 100)}},
			Queue: w.rng.IntN(2) == 0,
		}
		h.life.spawn(func(p *proc) {
			_, err := h.plane.Data().Produce(p.ctx(), req)
			in.acked[key] = err == nil
		})
	}
}

// crashAgents restarts random agents while an incident lasts.
func (in *incidents) crashAgents(p *proc) {
	w := in.w
	for {
		p.sleep(w.between(2*time.Second, 15*time.Second))
		if h := pick(w, in.hosts); !w.faultsOver && !h.pinned && h.up() {
			h.stop(w.rng.IntN(2) == 0)
			p.sleep(w.between(0, 2*time.Second))
			if !h.pinned {
				h.start()
			}
		}
	}
}

func (in *incidents) state() *fsm.Machine { return in.w.ctls[0].machine }

// assignments returns those of the topic that is written to.
func (in *incidents) assignments() []cluster.Assignment {
	return fsm.Get(in.state(), func(r fsm.Reader) []cluster.Assignment {
		t, _ := r.TopicByName("t")
		return r.TopicAssignments(t.ID)
	})
}

// hostOf returns the host of a node, or nil.
func (in *incidents) hostOf(id cluster.NodeID) *agentHost {
	if i := slices.IndexFunc(in.hosts, func(h *agentHost) bool { return h.id == id }); i >= 0 {
		return in.hosts[i]
	}
	return nil
}

func (in *incidents) anyOwner() *agentHost { return in.hostOf(pick(in.w, in.assignments()).Owner) }

// other returns a random host other than h that is not lost.
func (in *incidents) other(h *agentHost) *agentHost {
	return pick(in.w, slices.DeleteFunc(slices.Clone(in.hosts), func(o *agentHost) bool { return o == h || o.lost }))
}

// waitFor polls for a condition, and reports whether it came true in time.
func waitFor(p *proc, limit time.Duration, done func() bool) bool {
	for end := p.w.now + limit; !done(); p.sleep(200 * time.Millisecond) {
		if p.w.now > end {
			return false
		}
	}
	return true
}

// holdMove starts a move with a manual cutover, and reports whether it has become ready.
func (in *incidents) holdMove(p *proc, index uint32, to *agentHost) bool {
	return in.startMove(p, index, to, planev1.Cutover_CUTOVER_MANUAL) == nil && waitFor(p, 30*time.Second, func() bool {
		var list *planev1.ListMovesResponse
		_ = in.onLeader(p, func(ctx context.Context, c *leading.Controller) (err error) {
			list, err = c.Moves.ListMoves(ctx, &planev1.ListMovesRequest{})
			return err
		})
		return slices.ContainsFunc(list.GetMoves(), func(m *planev1.Move) bool {
			return m.GetProgress().GetPhase() == planev1.MovePhase_MOVE_PHASE_READY
		})
	})
}

// powerOff stops a host until the incident starts it again. It returns once the host's messages have arrived, and the
// leader has had time to declare it dead.
func (in *incidents) powerOff(p *proc, h *agentHost) {
	h.pinned = true
	h.stop(true)
	p.sleep(p.w.deadAfter + 2*time.Second)
}

// startWithoutController starts a host that reaches the controller only after it has begun to serve its cached view.
func (in *incidents) startWithoutController(p *proc, h *agentHost) {
	w := in.w
	in.cover("start without the controller")
	w.net.split(h.host, w.ctls[0].host, false)
	h.start()
	p.sleep(w.between(4*time.Second, 8*time.Second))
	w.net.heal()
}

// newDirectory creates a service's directory on a host, outside its store.
func (in *incidents) newDirectory(h *agentHost, keys []string) string {
	in.serial++
	dir := filepath.Join(h.files, fmt.Sprint("own", in.serial), "data")
	text := strings.Join(append(keys, ""), "\n")
	err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, keysFile), []byte(text), 0o600))
	if err != nil {
		in.w.violated("I1", "create a directory: %v", err)
	}
	return dir
}
