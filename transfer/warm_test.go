package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/directory"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/linestore"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var databaseName = driver.Partition{Name: "t/0"}

// database is a replicating store that outlives its agent, with switches for faults.
type database struct {
	linestore.Store
	dir string

	blocked, filesOnly, fallBack, failProof, loseStandby atomic.Bool
	cutovers, freezes, checkpoints                       atomic.Int32
	// unreachable fails the dials of a source, and hangUp ends its streams immediately.
	unreachable, hangUp atomic.Bool
	// failStandby, if set, runs before each poll of a standby. It returns why the standby is lost, or an error.
	failStandby atomic.Pointer[func(dial func() (net.Conn, error)) (string, error)]
}

func (d *database) DialSource(ctx context.Context, p driver.Partition) (net.Conn, error) {
	switch {
	case d.unreachable.Load():
		return nil, errors.New("connection refused")
	case d.hangUp.Load():
		near, far := net.Pipe()
		return near, far.Close()
	}
	return d.Store.DialSource(ctx, p)
}

func (d *database) PrepareCutover(ctx context.Context, p driver.Partition) error {
	d.checkpoints.Add(1)
	return d.Store.PrepareCutover(ctx, p)
}

func (d *database) Offer(ctx context.Context, p driver.Partition) (driver.Offer, error) {
	offer, err := d.Store.Offer(ctx, p)
	if d.filesOnly.Load() {
		offer.Plan = driver.Plan{Reason: "a table is unlogged"}
	}
	return offer, err
}

func (d *database) Preflight(ctx context.Context, p driver.Partition, o driver.Offer) (driver.Plan, error) {
	plan, err := d.Store.Preflight(ctx, p, o)
	plan.Warm = plan.Warm && !d.filesOnly.Load()
	if d.blocked.Load() {
		plan.Blockers = []string{"the port is in use"}
	}
	return plan, err
}

func (d *database) Freeze(ctx context.Context, p driver.Partition) (uint64, error) {
	d.freezes.Add(1)
	return d.Store.Freeze(ctx, p)
}

func (d *database) Cutover(ctx context.Context, p driver.Partition) (driver.Final, error) {
	d.cutovers.Add(1)
	final, err := d.Store.Cutover(ctx, p)
	if d.fallBack.Load() {
		final.Fallback = "a slot was created"
	}
	return final, err
}

func (d *database) Standby(
	ctx context.Context, p driver.Partition, from driver.Upstream,
) (driver.StandbyStatus, error) {
	if fail := d.failStandby.Load(); fail != nil {
		if lost, err := (*fail)(func() (net.Conn, error) { return from.Dial(ctx) }); lost != "" || err != nil {
			return driver.StandbyStatus{Lost: lost}, err
		}
	}
	status, err := d.Store.Standby(ctx, p, from)
	if status.Position > 0 && d.loseStandby.Swap(false) {
		status.Lost = "its slot is gone"
	}
	return status, err
}

func (d *database) Prove(ctx context.Context, p driver.Partition, final driver.Final) error {
	if d.failProof.Swap(false) {
		return errors.New("fsync failed")
	}
	return d.Store.Prove(ctx, p, final)
}

// warmRig is a partition of a replicating store on node a, and a client that writes to both nodes.
type warmRig struct {
	t        *testing.T
	p        *plane
	a, b     *node
	src, dst *database
	id       cluster.PartitionID
	// held gives the topic a manual cutover. It must be set before start.
	held bool

	acked      []string
	stopWriter func()
}

func newWarmRig(t *testing.T) *warmRig {
	r := &warmRig{t: t, src: &database{dir: t.TempDir()}, dst: &database{dir: t.TempDir()}}
	r.p, r.a, r.b = hosts(t)
	for n, db := range map[*node]*database{r.a: r.src, r.b: r.dst} {
		n.openDirectories = func() (*directory.Store, error) {
			name := func(cluster.PartitionID) (string, bool) { return databaseName.Name, true }
			return directory.Open(directory.Options{Dir: db.dir, Driver: db, Name: name})
		}
	}
	return r
}

// start creates the partition with 1 MiB of data, starts the client and moves the partition to b.
func (r *warmRig) start() cluster.MoveID {
	r.id = partition(r.a, r.b)
	ctx, cancel := context.WithCancel(r.t.Context())
	r.acked = []string{strings.Repeat("x", 1<<20)}
	must.OK(r.t, r.src.Write(ctx, databaseName, r.acked[0]))
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; backoff.Sleep(ctx, time.Millisecond); i++ {
			key := fmt.Sprint("key", i)
			if []*database{r.src, r.dst}[i%2].Write(ctx, databaseName, key) == nil {
				r.acked = append(r.acked, key)
			}
		}
	})
	r.stopWriter = func() {
		cancel()
		wg.Wait()
	}
	r.t.Cleanup(r.stopWriter)
	if r.held {
		r.p.holdMoves(r.id)
	}
	return r.p.setTarget(r.id, "b")
}

// endsOn checks that the owner has exactly the acknowledged writes, and that the move left nothing behind.
func (r *warmRig) endsOn(owner *node) {
	r.t.Helper()
	other, db := r.a, r.dst
	if owner == r.a {
		other, db = r.b, r.src
	}
	eventually.Holds(r.t, "the owner serves", func() bool {
		return r.p.settled(r.id, owner.id) && db.Probe(r.t.Context(), databaseName) == nil && owner.onlyServes()
	})
	eventually.Holds(r.t, "nothing is left behind", func() bool {
		return other.empty() && !r.src.Busy() && !r.dst.Busy()
	})
	r.stopWriter()
	text, err := os.ReadFile(filepath.Join(owner.directories.Where(owner.copies()[0]), linestore.DataFile))
	must.OK(r.t, err)
	if want := strings.Join(r.acked, "\n") + "\n"; string(text) != want {
		r.t.Errorf("the owner has %d bytes; the %d acknowledged writes have %d", len(text), len(r.acked), len(want))
	}
}

func (r *warmRig) wantStops(cutovers, freezes int32) {
	r.t.Helper()
	if c, f := r.src.cutovers.Load(), r.src.freezes.Load(); c != cutovers || f != freezes {
		r.t.Errorf("the source had %d cutovers and %d freezes, want %d and %d", c, f, cutovers, freezes)
	}
}

func (r *warmRig) awaitError(text string) {
	r.t.Helper()
	eventually.Holds(r.t, text, func() bool { return strings.Contains(progressOf(r.b, r.id).LastError, text) })
}

// interrupt starts the move, and runs fn while the destination is about to enter a phase. The destination then
// continues, or crashes if result is an error.
func (r *warmRig) interrupt(phase string, result error, fn func(cluster.MoveID)) {
	var reached atomic.Bool
	resume := make(chan struct{})
	defer close(resume)
	r.b.before(phase, func() error {
		if reached.Swap(true) {
			return nil
		}
		<-resume
		return result
	})
	move := r.start()
	eventually.Holds(r.t, phase, reached.Load)
	fn(move)
}

func TestWarmMoveThereAndBack(t *testing.T) {
	r := newWarmRig(t)
	move := r.start()
	eventually.Holds(t, "moved", func() bool { return r.p.settled(r.id, "b") })
	if stats := r.p.record(move).Stats; !stats.Warm || stats.Bytes < 1<<20 {
		t.Errorf("recorded %+v", stats)
	}
	r.p.setTarget(r.id, "a")
	r.endsOn(r.a)
	r.wantStops(1, 0)
}

func TestWarmMoveSurvivesFaultsInEveryPhase(t *testing.T) {
	beforeFlip := []string{"copying", "preparing", "verifying", "installing", "flipping"}
	for _, phase := range append(beforeFlip, "confirming", "opening", "reporting") {
		t.Run("destination restarts/"+phase, func(t *testing.T) {
			r := newWarmRig(t)
			r.interrupt(phase, errors.New("crash"), func(cluster.MoveID) {})
			r.b.restart()
			r.endsOn(r.b)
		})
		t.Run("source restarts/"+phase, func(t *testing.T) {
			r := newWarmRig(t)
			r.interrupt(phase, nil, func(cluster.MoveID) { r.a.restart() })
			r.endsOn(r.b)
		})
	}
	for _, phase := range beforeFlip {
		t.Run("cancelled/"+phase, func(t *testing.T) {
			r := newWarmRig(t)
			r.interrupt(phase, nil, func(move cluster.MoveID) { r.p.cancel(r.id, move) })
			r.endsOn(r.a)
		})
	}
}

func TestI1NeitherSideOfAWarmMoveServesBeforeTheFlip(t *testing.T) {
	r := newWarmRig(t)
	r.interrupt("flipping", nil, func(cluster.MoveID) {
		if r.b.directories.Open(r.id, 1) == nil || r.dst.Probe(t.Context(), databaseName) == nil {
			t.Error("the standby was promoted")
		}
		dir := filepath.Join(r.src.dir, "active", fmt.Sprintf("%d-0", r.id.Topic), "data")
		if r.src.Open(t.Context(), driver.Partition{Name: databaseName.Name, Directory: dir}, true) == nil {
			t.Error("a supervisor could restart the source")
		}
	})
	r.endsOn(r.b)
}

// Preparing begins with checks and waits, such as that for an archiver, during which clients are served.
func TestAMoveIsShownAsFrozenOnlyOnceItHasRequestedTheFreeze(t *testing.T) {
	for phase, want := range map[string]cluster.MovePhase{
		"preparing": cluster.PhaseCatchingUp, "verifying": cluster.PhaseFrozen,
	} {
		r := newWarmRig(t)
		r.src.filesOnly.Store(true)
		r.interrupt(phase, nil, func(cluster.MoveID) {
			if p := progressOf(r.b, r.id); p.Phase != want || (p.FrozenFor > 0) != (want == cluster.PhaseFrozen) {
				t.Errorf("%s is shown as %s, frozen for %s", phase, p.Phase, p.FrozenFor)
			}
		})
		r.endsOn(r.b)
	}
}

func TestWarmMoveRecoversFromDriverProblems(t *testing.T) {
	for name, c := range map[string]struct {
		phase             string
		fault             func(*warmRig) *atomic.Bool
		cutovers, freezes int32
	}{
		"the destination cannot replicate": {"beginning", func(r *warmRig) *atomic.Bool {
			return &r.dst.filesOnly
		}, 0, 1},
		"fallback before the freeze": {"preparing", func(r *warmRig) *atomic.Bool {
			return &r.src.filesOnly
		}, 0, 1},
		"fallback inside the freeze": {"preparing", func(r *warmRig) *atomic.Bool { return &r.src.fallBack }, 1,
			1},
		"the standby is lost": {"preparing", func(r *warmRig) *atomic.Bool {
			return &r.dst.loseStandby
		}, 1, 0},
		"the proof fails": {"verifying", func(r *warmRig) *atomic.Bool {
			return &r.dst.failProof
		}, 2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			r := newWarmRig(t)
			r.interrupt(c.phase, nil, func(cluster.MoveID) { c.fault(r).Store(true) })
			r.endsOn(r.b)
			r.wantStops(c.cutovers, c.freezes)
		})
	}
}

func TestPreflightBlocksBeforeAnythingStops(t *testing.T) {
	r := newWarmRig(t)
	r.dst.blocked.Store(true)
	r.start()
	r.awaitError("the port is in use")
	r.dst.blocked.Store(false)
	r.wantStops(0, 0)
	r.b.mover.Retry(r.id)
	r.endsOn(r.b)
}

func TestMaxPauseBlocksAFallback(t *testing.T) {
	r := newWarmRig(t)
	r.b.maxPause.Store(int64(500 * time.Millisecond))
	r.interrupt("preparing", nil, func(cluster.MoveID) { r.src.filesOnly.Store(true) })
	r.awaitError("exceeds the topic's limit of 500ms, and a warm move is not possible: a table is unlogged")
	r.wantStops(0, 0)
	r.b.maxPause.Store(0)
	r.b.mover.Retry(r.id)
	r.endsOn(r.b)
}

func TestReplicationIsThrottledAndReportsProgress(t *testing.T) {
	r := newWarmRig(t)
	unlimited := r.b.settings
	r.b.settings.CopyRatePerNode = 32 << 10
	r.start()
	eventually.Holds(t, "partial progress", func() bool {
		p := progressOf(r.b, r.id)
		return p.Warm && p.Done >= 32<<10 && p.Done < 1<<20 && p.FreezeForecast == 50*time.Millisecond
	})
	r.b.mover.SetSettings(unlimited)
	r.endsOn(r.b)
}

func TestI10AStandbyIsNeverForcePromoted(t *testing.T) {
	r := newWarmRig(t)
	r.interrupt("copying", nil, func(move cluster.MoveID) {
		r.a.kill()
		r.p.markDead("a", 1)
	})
	r.awaitError("a standby is never promoted without its source")
	if copies := r.b.copies(); len(copies) != 1 || copies[0].Place != store.Staged {
		t.Errorf("the destination has %+v", copies)
	}
	r.a.start()
	r.endsOn(r.b)
}

func TestReplicationStreamsAreScopedToTheMove(t *testing.T) {
	r := newWarmRig(t)
	status := func(move cluster.MoveID) int {
		url := fmt.Sprintf("http://%s%s%d/0", r.a.server.Addr, transfer.BulkPath, r.id.Topic)
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		must.OK(t, err)
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", "narad-replication/1")
		req.Header.Set(transfer.HeaderMoveID, itoa(uint64(move)))
		res, err := r.b.client.Do(req)
		must.OK(t, err)
		defer res.Body.Close()
		return res.StatusCode
	}
	r.interrupt("preparing", nil, func(move cluster.MoveID) {
		own, other := status(move), status(move+1)
		r.a.unauthorized.Store(true)
		defer r.a.unauthorized.Store(false)
		if stranger := status(move); own != 101 || other != 409 || stranger != 403 {
			t.Errorf("status %d for the destination, %d for another move, %d for another node", own, other, stranger)
		}
	})
	r.endsOn(r.b)
}

// TestAnOlderSourceGetsAFileMove removes the fields of Begin that older releases ignore.
func TestAnOlderSourceGetsAFileMove(t *testing.T) {
	r := newWarmRig(t)
	r.a.wrap = func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if strings.HasSuffix(req.URL.Path, "/Begin") {
				var begin nodev1.BeginRequest
				body, readErr := io.ReadAll(req.Body)
				decodeErr := proto.Unmarshal(body, &begin)
				body, encodeErr := proto.Marshal(&nodev1.BeginRequest{
					Move: begin.GetMove(), Destination: begin.GetDestination(),
				})
				if err := errors.Join(readErr, decodeErr, encodeErr); err != nil {
					t.Error(err)
				}
				req = req.Clone(req.Context())
				req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
			}
			next.ServeHTTP(w, req)
		})
	}
	r.start()
	r.endsOn(r.b)
	r.wantStops(0, 1)
}
