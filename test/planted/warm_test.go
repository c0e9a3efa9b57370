package planted

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/test/stores"
)

const (
	// The initial data has fillBatches batches of batchRows rows, and is larger than the buffers of a connection.
	fillBatches, batchRows = 24, 250
	valueBytes             = 2000
	// burstEvery is how often the writer sends a batch instead of one row. Only large blocks are compressed.
	burstEvery = 50
	// slowLinkRate is a rate, in bytes per second, at which the source compresses.
	slowLinkRate = 4 << 20
)

// warmScenario is a database behind its built-in driver. A client writes to whichever host accepts, from before the
// move until the checks. The oracle is the ledger of its writes.
type warmScenario struct {
	*run
	db    database
	hosts map[string]*stores.Builtin
	// link is set if the agents have a slow link, over which the replication streams are compressed.
	link *fabric.Proxies

	stopWriter func()

	mu sync.Mutex
	// ledger holds each key that was sent, with the agent whose server acknowledged it, or "" if none did.
	ledger map[string]string
	writes int // acknowledged calls
}

func newWarmScenario(r *run, db database) *warmScenario {
	s := &warmScenario{run: r, db: db, hosts: map[string]*stores.Builtin{}, ledger: map[string]string{}}
	for _, agent := range []string{source, destination} {
		host, err := stores.NewBuiltin(db.kind(), stores.ShortDir(r))
		must(r.T, err)
		need.Programs(r.T, host.Program(db.server()))
		r.Cleanup(func() {
			r.cluster.KillAll() // an agent would restart the servers
			must(r.T, host.Stop())
		})
		s.hosts[agent] = host
	}
	return s
}

// compressed puts the agents behind a slow link.
func (s *warmScenario) compressed() *warmScenario {
	s.link = fabric.NewProxies(1)
	s.Cleanup(func() { _ = s.link.Close() }) // its peers have been killed
	s.link.Rate(source, slowLinkRate)
	s.cluster.Place = func(name string) (harness.Placement, error) {
		if name != source && name != destination {
			return harness.Placement{}, nil
		}
		at, err := s.link.Add(name)
		return harness.Placement{Listen: at.Listen, Advertise: at.Advertise, Start: at.Start}, err
	}
	return s
}

func (s *warmScenario) agentArgs(agent string) []string {
	return []string{"--stores", "db=" + s.hosts[agent].Driver(), "--stores-dir", s.hosts[agent].Dir}
}

func (s *warmScenario) create() {
	s.cli("topic", "create", topic, "--partitions", "1", "--store", "db")
}

// valueOf returns a key's value. It repeats some hexadecimal digits, so that every codec shrinks it.
func valueOf(key string) string {
	const repeats = 10
	random := make([]byte, valueBytes/repeats/2)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(key))).Read(random) // never fails
	return strings.Repeat(fmt.Sprintf("%x", random), repeats)
}

// write stores n new rows, and records the outcome in the ledger.
func (s *warmScenario) write(agent string, conn session, n int) error {
	rows := map[string]string{}
	s.mu.Lock()
	for range n {
		key := fmt.Sprintf("key-%07d", len(s.ledger))
		s.ledger[key], rows[key] = "", valueOf(key)
	}
	s.mu.Unlock()
	if err := conn.put(s.ctx, rows); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range rows {
		s.ledger[key] = agent
	}
	s.writes++
	return nil
}

func (s *warmScenario) connect(agent string) (conn session) {
	s.until("the database on "+agent+" accepts clients", func() (err error) {
		conn, err = s.db.connect(s.ctx, s.hosts[agent])
		return err
	})
	return conn
}

func (s *warmScenario) fill() {
	conn := s.connect(source)
	defer conn.close()
	must(s.T, conn.prepare(s.ctx))
	for range fillBatches {
		must(s.T, s.write(source, conn, batchRows))
	}
	must(s.T, conn.checkpoint(s.ctx))
}

// keepWriting writes until ctx ends. It returns earlier once the destination has acknowledged some writes.
func (s *warmScenario) keepWriting(ctx context.Context) {
	const enough = 20
	for i := 0; backoff.Sleep(ctx, 10*time.Millisecond); i++ {
		agent := []string{source, destination}[i%2]
		conn, err := s.db.connect(ctx, s.hosts[agent])
		if err != nil {
			continue
		}
		n := 1
		for ; err == nil && backoff.Sleep(ctx, 5*time.Millisecond) && (agent == source || n <= enough); n++ {
			rows := 1
			if n%burstEvery == 0 {
				rows = 40
			}
			err = s.write(agent, conn, rows)
		}
		conn.close()
		if agent == destination && n > enough {
			return
		}
	}
}

// awaitWrites waits until the writer has had n more acknowledgements.
func (s *warmScenario) awaitWrites(n int) {
	count := func() int {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.writes
	}
	want := count() + n
	s.until("the client writes", func() error { return harness.Check(count() >= want, "it has stalled") })
}

func (s *warmScenario) move() {
	ctx, cancel := context.WithCancel(s.ctx)
	var writer sync.WaitGroup
	writer.Go(func() { s.keepWriting(ctx) })
	s.stopWriter = func() {
		cancel()
		writer.Wait()
	}
	s.Cleanup(s.stopWriter)
	s.awaitWrites(5)
	s.cli("cluster", "move", "start", partition, "--to", s.to.Name)
}

// checkMethod implements methodChecker.
func (s *warmScenario) checkMethod() error {
	moves, err := s.cluster.API.Moves(s.ctx, true)
	if err != nil {
		return err
	}
	stats := moves.GetHistory()[0].GetStats()
	if !stats.GetWarm() || stats.GetAttempts() > 1 {
		return fmt.Errorf("it was not a warm move of one attempt: %v", stats)
	}
	if s.link == nil {
		return nil
	}
	sent := uint64(s.link.Sent(source))
	return harness.Check(sent < stats.GetBytes()/10*9, "%d bytes crossed the link for %d", sent, stats.GetBytes())
}

func (s *warmScenario) oldCopy() string {
	store, state := s.hosts[source].Dir+"/db/", "/"+dbhost.StateFile
	// In the order of the renames, so that the copy cannot be missed in between.
	found := s.onlyMatch(store+"active/*/data"+state, store+"active/*/away"+state, store+"quarantined/*/away"+state,
		store+"quarantined/*/data"+state, store+"active/*/data"+state)
	if found == "" {
		return ""
	}
	return filepath.Dir(found)
}

// checkOldCopy reads from the source's server while that is the owner. Otherwise it starts a server of its own, on a
// copy of dir.
func (s *warmScenario) checkOldCopy(dir string) error {
	s.stopWriter()
	if s.assignment().GetOwner() == source {
		return s.compare(s.connect(source), source, destination)
	}
	scratch := stores.ShortDir(s)
	data := filepath.Join(scratch, "data")
	if out, err := exec.Command("cp", "-a", dir, data).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	conn, err := s.db.open(s.run, s.hosts[source], data)
	if err != nil {
		return err
	}
	return s.compare(conn, source)
}

func (s *warmScenario) checkArrived() error {
	s.stopWriter()
	return s.compare(s.connect(destination), source, destination)
}

// compare checks that a server has every row that one of some agents has acknowledged, and no row that was never sent.
func (s *warmScenario) compare(conn session, agents ...string) error {
	defer conn.close()
	got, err := conn.dump(s.ctx)
	want := map[string]string{}
	for key, by := range s.ledger {
		if _, present := got[key]; present || slices.Contains(agents, by) {
			want[key] = digest([]byte(valueOf(key)))
		}
	}
	for key, value := range got {
		got[key] = digest([]byte(value))
	}
	if err = cmp.Or(err, differences(got, want)); err != nil {
		return fmt.Errorf("of the %d rows, %w", len(want), err)
	}
	return nil
}
