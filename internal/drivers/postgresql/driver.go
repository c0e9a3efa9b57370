// Package postgresql is the built-in driver for PostgreSQL 14 and later.
//
// The driver finds a server by its data directory and logs in as the server's operating system user. A warm move runs a
// physical standby on the destination, whose pg_hba.conf admits only the driver. The cutover is a fast shutdown of the
// source, and the proof is that the standby has replayed the shutdown checkpoint. The source's only changes are
// temporary replication slots, which PostgreSQL drops with the driver's sessions. The user's replication slots move
// with the server.
//
// The driver does not manage the user's own standbys, tablespaces outside the data directory, or servers under an HA
// manager.
package postgresql

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Program identifies the processes of a server.
var Program = dbhost.Program{Names: []string{"postgres", "postmaster"}, WorkerTitles: []string{"postgres: "}}

// Driver manages the PostgreSQL servers of one store on one node. It holds the knowledge of the engine that the
// directory store lacks. That store calls the Driver, concurrently for different partitions.
type Driver struct {
	// FinalAdvanceTime bounds the last advance of a standby's copies of replication slots, for which clients wait.
	// After a long transaction the advance may have to read any amount of WAL. A copy that misses the limit stays
	// behind if its consumer can continue from there, and is otherwise replaced by restarting the standby.
	FinalAdvanceTime time.Duration

	// allowsEmpty is nil unless SetUnloggedRule was called.
	allowsEmpty func(topic string) bool

	host        dbhost.Host
	description dbhost.DescriptionCache
	instances   dbhost.Table[instance]
}

// instance is the driver's in-memory state for a data directory. No guarantee depends on this state surviving a
// restart.
type instance struct {
	route   atomic.Pointer[loginMethod] // the last login that worked
	archive archiveMemory
	// subscribed is the latest result of watchSubscriptions.
	subscribed atomic.Pointer[checkResult]
	// offered is the most recently changed user file at the latest snapshot.
	offered atomic.Pointer[userFile]
	// report is the position that the latest Check has replayed.
	report atomic.Pointer[string]
	// verification is set while a base backup is being checked.
	verification atomic.Pointer[verification]

	// checks is guarded by mu, except for its atomic fields.
	checks indexChecks

	// mu serializes the calls that change a server or its state file, and guards the remaining fields.
	mu       sync.Mutex
	recorded dbhost.Process // the process whose systemd unit has been looked up
	stopped  dbhost.Process // shut down, and possibly still exiting
	final    *driver.Final
	slot     *task
	slotOn   dbhost.Process // the server on which slot runs
	slots    slotState
	backup   *task
	relay    *dbhost.Relay
	// subscriptions belongs to the probes.
	subscriptions subscriptionWatch
	refusals      refusalWatch
	// session stays connected to a standby, so that clients do not wait for the logins of Prove and Open.
	session *pgx.Conn
	starts  int // how often the current standby was started
	// replayed is a standby's position, and active is when it last advanced or was streaming.
	replayed uint64
	active   time.Time
	// receiver is the standby's WAL receiver at the last poll, and receiverSince when it was first seen.
	receiver      int32
	receiverSince time.Time
	// closedSince is when a streaming standby began to refuse connections.
	closedSince time.Time
}

// reset ends the background work for a directory.
func (m *instance) reset() {
	m.slot.stop()
	m.backup.stop()
	m.slots.follower.stop()
	m.slots = slotState{}
	m.checks.reset()
	m.relay.Close()
	if m.session != nil {
		closeConn(m.session)
	}
	m.slot, m.backup, m.relay, m.session = nil, nil, nil, nil
}

// task is work that continues between calls.
type task struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error // set before done is closed
}

func startTask(work func(context.Context) error) *task {
	ctx, cancel := context.WithCancel(context.Background())
	t := &task{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(t.done)
		defer cancel()
		t.err = work(ctx)
	}()
	return t
}

func (t *task) running() bool {
	if t == nil {
		return false
	}
	select {
	case <-t.done:
		return false
	default:
		return true
	}
}

func (t *task) stop() {
	if t != nil {
		t.cancel()
		<-t.done
	}
}

// New returns the driver for a host.
func New(host dbhost.Host) *Driver {
	return &Driver{host: host, FinalAdvanceTime: 500 * time.Millisecond}
}

func (d *Driver) lock(p driver.Partition) *instance {
	m := d.instances.Get(p.Directory)
	m.mu.Lock()
	return m
}

// Open implements driver.Driver. It promotes a proven standby, and leaves a running server as it is unless its
// configuration is outdated.
func (d *Driver) Open(ctx context.Context, p driver.Partition, fresh bool) error {
	m := d.lock(p)
	defer m.mu.Unlock()
	m.final = nil
	if fresh {
		if err := d.newServer(p).create(ctx); err != nil {
			return err
		}
	}
	s, err := d.load(p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	s.leaveUnit()
	if s.Phase == syncing || m.backup != nil {
		return fmt.Errorf("%s holds a standby that was never proven complete", p.Directory)
	}
	// A shutdown in progress cannot be cancelled, so finish it before restarting.
	if status, _ := s.postmaster(); status == "stopping" || s.running() && s.process == m.stopped {
		if err := s.shutDown(ctx); err != nil {
			return err
		}
	}
	if !s.running() {
		if err := s.start(ctx); err != nil {
			return s.explainFailedStart(err)
		}
	}
	if err := s.awaitConnection(ctx); err != nil {
		return s.explainFailedStart(err)
	}
	if err := s.restartIfOutdated(ctx); err != nil {
		return err
	}
	s.KeptAs = ""
	if s.Phase == proven {
		return s.promote(ctx)
	}
	return errors.Join(s.record(ctx), s.account.Remove(s.path(carriedWAL), walArchive))
}

// PrepareFreeze waits for a running archive command before the freeze of a file move.
func (d *Driver) PrepareFreeze(ctx context.Context, p driver.Partition) error {
	s, err := d.connect(ctx, p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	return s.holdArchiver(ctx, stalledGrace)
}

// Freeze implements driver.Driver.
func (d *Driver) Freeze(ctx context.Context, p driver.Partition) (uint64, error) {
	defer d.lock(p).mu.Unlock()
	// The copy includes the files that are left to archive. A server that refuses connections must still stop.
	if s, err := d.load(p); err == nil && s.Phase == serving && s.Settings["archive_mode"] != "off" &&
		s.running() && s.connect(ctx) == nil {
		err := s.holdArchiver(ctx, holdWait)
		if s.disconnect(); err != nil {
			return 0, err
		}
	}
	s, err := d.stop(ctx, p)
	if err != nil || s == nil {
		return 0, err
	}
	return 0, s.packWAL(ctx)
}

// Close implements driver.Driver.
func (d *Driver) Close(ctx context.Context, p driver.Partition) error {
	defer d.lock(p).mu.Unlock()
	if _, err := d.stop(ctx, p); err != nil {
		return err
	}
	d.host.ResetUnit(ctx, p.Directory)
	return nil
}

// stop ends everything that runs for a partition. It returns no server if the directory is fenced or missing.
func (d *Driver) stop(ctx context.Context, p driver.Partition) (*server, error) {
	m := d.instances.Get(p.Directory)
	m.reset()
	m.archive.checked.Store(nil)
	s, err := d.load(p)
	if err != nil && !dbhost.Absent(err) {
		// An interrupted base backup may leave a truncated state file, which must not prevent its removal.
		if running, _, findErr := Program.Find(p.Directory); findErr != nil || running.PID != 0 {
			return nil, err
		}
	}
	if err == nil && s.running() {
		if err := s.stop(ctx); err != nil {
			return nil, err
		}
	} else if err == nil {
		if err := d.host.StopKeptUnit(ctx, p.Directory); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(m.stopped.Wait(ctx), Program.Kill(ctx, p.Directory)); err != nil {
		return nil, err
	}
	return s, dbhost.RemoveRunDir(dbhost.RunDir(p.Directory))
}

// Check implements driver.Driver. It opens the copy in single-user mode, which also runs crash recovery.
func (d *Driver) Check(ctx context.Context, p driver.Partition) (uint64, error) {
	m := d.lock(p)
	defer m.mu.Unlock()
	m.report.Store(nil)
	s, err := d.load(p)
	if err != nil {
		return 0, err
	}
	if s.Unit != nil {
		return 0, s.checkWithRecord(ctx)
	}
	args, err := s.configure(ctx)
	if err != nil {
		return 0, err
	}
	return 0, s.check(ctx, args)
}

// check is Check with the arguments that select a configuration.
func (s *server) check(ctx context.Context, args []string) (err error) {
	if s.Phase == proven || dbhost.Exists(s.path(standbySignal)) {
		// Single-user mode refuses a standby.
		_, err = s.readControl(ctx)
	} else if err = s.checkRecoveryAction(ctx, args); err == nil {
		// In recent versions, archive recovery in single-user mode fails if it also prepares for queries.
		args = append(args, "-c", "hot_standby=off", "template1")
		err = s.recoverAlone(ctx, args)
	}
	return errors.Join(err, s.checkPorts())
}

// replayedQuery asks where recovery has ended. A server that needed none is just past its shutdown checkpoint.
const replayedQuery = "select coalesce(pg_catalog.pg_last_wal_replay_lsn(), pg_catalog.pg_current_wal_insert_lsn()) " +
	"as replayed\n"

var replayedAnswer = regexp.MustCompile(`replayed = "([0-9A-F]+/[0-9A-F]+)"`)

// recoverAlone runs the server in single-user mode, and remembers how far it has replayed.
func (s *server) recoverAlone(ctx context.Context, args []string) error {
	out, err := s.account.RunWith(ctx, strings.NewReader(replayedQuery), filepath.Join(s.Bin, "postgres"),
		append([]string{"--single"}, args...)...)
	if answer := replayedAnswer.FindStringSubmatch(out); answer != nil {
		s.memory.report.Store(&answer[1])
	}
	return err
}

// report implements contract.FileAudit.Report.
func (d *Driver) report(p driver.Partition) string {
	if position := d.instances.Get(p.Directory).report.Load(); position != nil {
		return *position
	}
	return ""
}

// alwaysOmitted are the patterns of the files that no file move copies.
var alwaysOmitted = []string{"postmaster.pid", "postmaster.opts", "pgsql_tmp", "pg_internal.init*", ".s.PGSQL.*",
	dbhost.TempFiles, dbhost.LogFile}

// Files implements driver.Driver.
func (d *Driver) Files(_ context.Context, p driver.Partition, _ time.Duration) (driver.Files, error) {
	omitted := slices.Clone(alwaysOmitted)
	if d.newServer(p).hasExternalWAL() {
		omitted = append(omitted, dbhost.AtTop(walDir))
	}
	return driver.Files{Omitted: omitted}, nil
}

// Probe implements driver.Prober. If no other call is running, it also records configuration changes and checks
// the archiver, the subscriptions, the connection limits and, after a move to other libraries, the indexes.
func (d *Driver) Probe(ctx context.Context, p driver.Partition) error {
	m := d.instances.Get(p.Directory)
	idle := m.mu.TryLock()
	if idle {
		defer m.mu.Unlock()
	}
	s, err := d.connect(ctx, p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	if !idle || s.Phase != serving {
		return s.conn.Ping(ctx)
	}
	s.publishPID(debianClusters(debianRoot))
	if err := s.checkConfigFile(ctx); err != nil {
		return err
	}
	if err := s.record(ctx); err != nil {
		return err
	}
	return errors.Join(s.watchCollation(), s.watchArchiver(ctx), s.watchSubscriptions(ctx), s.watchRefusals(ctx))
}
