// Package redis is the built-in driver for standalone Redis and Valkey servers, version 7.0 and later.
//
// The driver finds a server by its working directory, which other servers may share (see selector.go), and reads the
// configuration with CONFIG GET and ACL LIST.
//
// A warm move runs a replica without a TCP port on the destination. The source keeps running while frozen (see
// freeze.go), with unchanged persistence settings. A move loses no write. A crash of the source loses no more than the
// persistence settings allow.
//
// The driver does not manage Redis Cluster, Sentinel or the user's own replicas.
package redis

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// exitGrace is how long a server that dropped a connection may take to exit, for its log to explain the error.
const exitGrace = time.Second

var errStandbyDeleted = errors.New("the standby's files were deleted")

// Program identifies the processes of a server.
var Program = dbhost.Program{
	Names:        []string{"redis-server", "valkey-server"},
	WorkerTitles: []string{"redis-aof-", "redis-rdb-", "redis-module-", "valkey-aof-", "valkey-rdb-", "valkey-module-"},
}

// Driver manages the Redis servers of one store on one node. It holds the knowledge of the engine that the directory
// store lacks. That store calls the Driver, concurrently for different partitions.
type Driver struct {
	host        dbhost.Host
	description dbhost.DescriptionCache
	instances   dbhost.Table[instance]
}

// location is where a server last answered.
type location struct {
	process  dbhost.Process
	endpoint dbhost.Endpoint
	login    credentials
}

// instance is the driver's in-memory state for a data directory. No guarantee depends on this state surviving a
// restart.
type instance struct {
	known atomic.Pointer[location]
	// strangers are the servers that have run in the directory at the same time as the partition's own.
	strangers atomic.Pointer[[]dbhost.Process]
	// connects counts a standby's connections to its source since it was last seen streaming.
	connects atomic.Int32
	buffer   bufferWatch
	aborts   abortCount // of a source
	// sourceDown means that the latest preflight of a move to the directory was for a server that is down.
	sourceDown atomic.Bool
	// report describes the data that the server loaded at the latest Open. compacted means that the driver has
	// rewritten the append-only file since the latest Check. A rewritten file cannot be compared with the source's
	// file.
	report    atomic.Pointer[string]
	compacted atomic.Bool
	refusal   dbhost.Refusal

	// mu serializes the calls that change a server or its state file, and guards the remaining fields.
	mu       sync.Mutex
	recorded dbhost.Process // the process whose systemd unit has been looked up
	final    *driver.Final
	// replicating and holdUntil postpone undoing the temporary settings of a warm move and of a file move,
	// respectively.
	replicating bool
	holdUntil   time.Time
	// savesBefore is the rdb_saves counter before the snapshot that replaces a temporary append-only file.
	savesBefore string
	relay       *dbhost.Relay
	abortsSeen  abortWatch // of a standby's source
	linked      bool       // the standby was streaming at the previous poll
	inventory   *inventory // of the standby that was proven last
	// hadRDBChannel means that useOneConnection has changed a standby.
	hadRDBChannel bool
}

// New returns the driver for a host.
func New(host dbhost.Host) *Driver {
	return &Driver{host: host}
}

func (d *Driver) lock(p driver.Partition) *instance {
	m := d.instances.Get(p.Directory)
	m.mu.Lock()
	return m
}

// Describe implements driver.Driver.
func (d *Driver) Describe(ctx context.Context) (driver.Description, error) {
	return d.description.Get(ctx, func(ctx context.Context) (driver.Description, error) {
		_, version, err := findBinary(ctx, dbhost.Self(), d.host.Bin, "", "", func(string) bool { return true })
		return driver.Description{Version: version}, err
	})
}

// Open implements driver.Driver. It leaves a running server as it is, and promotes a proven standby.
func (d *Driver) Open(ctx context.Context, p driver.Partition, fresh bool) error {
	m := d.lock(p)
	defer m.mu.Unlock()
	m.final = nil
	if fresh {
		if err := d.create(p); err != nil {
			return err
		}
	}
	s, err := d.load(p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	if s.host.KeptUnit(p.Directory) == "" {
		s.Unit = nil // this copy is run by the agent
	}
	if s.Phase == syncing {
		return fmt.Errorf("%s holds a standby that was never proven complete", p.Directory)
	}
	if err := s.resume(ctx); err != nil {
		return err
	}
	if s.running() {
		if err = s.awaitConnection(ctx); errors.Is(err, errFull) && s.Phase == serving {
			return nil // it serves its clients, and a probe reports the limit
		}
		if err == nil {
			err = s.checkStateRemains(ctx)
		}
	} else {
		err = s.start(ctx, fresh)
	}
	if err != nil {
		return err
	}
	return s.serve(ctx)
}

// checkStateRemains refuses a proven standby whose state was deleted. It would pass for a server that is being adopted,
// and never be promoted.
func (s *server) checkStateRemains(ctx context.Context) error {
	if s.Settings != nil {
		return nil
	}
	info, err := s.client.info(ctx)
	if err == nil && info["master_port"] == "0" { // see Prove
		return fmt.Errorf("%w from %s", errStandbyDeleted, s.partition.Directory)
	}
	return err
}

// OwnsFile reports whether an entry of a data directory belongs to the driver, and so holds none of the server's data.
func (d *Driver) OwnsFile(name string) bool {
	temporary, _ := filepath.Match(dbhost.TempFiles, name)
	return temporary || name == dbhost.StateFile || name == dbhost.LogFile || name == configFile || name == anchorFile
}

func (d *Driver) create(p driver.Partition) error {
	if empty, err := dbhost.Empty(p.Directory); err != nil || !empty {
		return err
	}
	account, err := d.host.NewAccount("redis", "valkey")
	if err != nil {
		return err
	}
	return account.MakeDir(p.Directory)
}

// Freeze implements driver.Driver.
func (d *Driver) Freeze(ctx context.Context, p driver.Partition) (uint64, error) {
	return 0, d.Close(ctx, p)
}

// Close implements driver.Driver.
func (d *Driver) Close(ctx context.Context, p driver.Partition) error {
	m := d.lock(p)
	defer m.mu.Unlock()
	m.closeRelay()
	m.final = nil
	s, err := d.load(p)
	if err == nil {
		defer s.disconnect()
		err = s.stop(ctx)
	} else if dbhost.Absent(err) {
		err = nil
		// The directory is fenced. A server that Cutover froze has its files in its working directory.
		if known := m.known.Load(); known != nil && known.process.Alive() {
			err = d.withPaused(p, workDir(known.process), func(s *server) error { return s.stopPaused(ctx) })
		}
	}
	if err != nil {
		return err
	}
	d.host.ResetUnit(ctx, p.Directory)
	return dbhost.RemoveRunDir(dbhost.RunDir(p.Directory))
}

// Check implements driver.Driver. It does not modify the copy.
func (d *Driver) Check(ctx context.Context, p driver.Partition) (uint64, error) {
	defer d.lock(p).mu.Unlock()
	s, err := d.load(p)
	if err != nil {
		return 0, err
	}
	s.memory.report.Store(nil)
	s.memory.compacted.Store(false)
	if err := s.configure(ctx, false); err != nil {
		return 0, err
	}
	binary, _, err := s.currentBinary(ctx)
	if err != nil {
		return 0, err
	}
	// Skip Redis's checkers if the source is down. They reject the torn tail of a crash, which the server accepts. If
	// the server rejects the files too, the move is rolled back.
	if s.memory.sourceDown.Swap(false) {
		return 0, s.checkPorts()
	}
	return 0, errors.Join(s.checkFiles(ctx, binary), s.checkPorts())
}

// checkFiles runs the server's own checkers on the files that it would load.
func (s *server) checkFiles(ctx context.Context, binary string) error {
	check := func(format, path string) error {
		_, err := s.account.Run(ctx, strings.TrimSuffix(binary, "server")+"check-"+format, path)
		return err
	}
	aof := s.existingAOF()
	if aof == "" {
		return check("rdb", s.dump())
	}
	err := check("aof", aof)
	if err == nil || aof != s.manifest() || !strings.Contains(err.Error(), ".base.rdb") {
		return err
	}
	// The checker of Valkey 9 takes a base file in its own new format for commands. It can check the files one by one.
	manifest, readErr := s.account.ReadFile(aof)
	for line := range strings.Lines(string(manifest)) {
		words := strings.Fields(line) // file NAME seq NUMBER type TYPE
		if len(words) != 6 {
			return err
		}
		format := "aof"
		if strings.HasSuffix(words[1], ".rdb") {
			format = "rdb"
		}
		if words[5] != "h" { // a history file may be gone
			readErr = errors.Join(readErr, check(format, filepath.Join(s.aofDir(), words[1])))
		}
	}
	return readErr
}

// Files implements driver.Driver.
func (d *Driver) Files(ctx context.Context, p driver.Partition, hold time.Duration) (driver.Files, error) {
	omitted, err := d.omitted(p)
	files := driver.Files{
		Sealed: []string{"*.base.rdb", "*.base.aof"}, Appended: []string{"*.incr.aof"}, Omitted: omitted,
	}
	if hold == 0 || err != nil {
		return files, err
	}
	m := d.lock(p)
	defer m.mu.Unlock()
	s, err := d.connect(ctx, p)
	if err != nil {
		return files, nil // a hold only saves time, and a stopped server needs none
	}
	defer s.disconnect()
	if _, err := s.record(ctx); err != nil {
		return files, err
	}
	m.holdUntil = time.Now().Add(hold)
	return files, s.change(ctx, settings{"auto-aof-rewrite-percentage": "0"})
}

// Probe implements driver.Prober. If no other call is running, it also records configuration changes, continues
// to undo the settings of a finished move, and checks that writes are accepted.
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
	if err := s.client.run(ctx, "ping"); err != nil || !idle || s.Phase != serving {
		return err
	}
	defer s.watchRefusals(ctx)
	return s.maintain(ctx)
}
