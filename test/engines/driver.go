package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
)

var (
	errNotServed = errors.New("the shard is not served here now")
	errNotFound  = errors.New("no such key")
)

// engine holds everything in which the drivers of two storage engines differ.
type engine struct {
	version string
	needs   []string
	files   driver.Files
	// readsWhileFrozen means that a read-only database keeps working after its directory has been renamed.
	readsWhileFrozen bool
	open             func(dir string, m mode) (database, error)
}

// mode is how a database is opened. Only create accepts a directory without a database.
type mode int

const (
	readOnly mode = iota
	readWrite
	create
)

// database is one open shard. Calls are serialized.
type database interface {
	// put returns once the value and the new position are durable.
	put(key, value []byte) error
	get(key []byte) ([]byte, error)
	keys() ([]string, error)
	position() (uint64, error)
	backup(dir string) error
	// Close also waits for the engine's background work.
	Close() error
}

// shard is a partition on this host. Requests and the driver's calls share the lock, so a freeze waits for the write in
// progress.
type shard struct {
	mu       sync.Mutex
	db       database // nil unless reads are served
	dir      string
	writable bool
	frozenAt uint64 // the position that a repeated Freeze returns
}

func (sh *shard) close() (err error) {
	if sh.db != nil {
		err = sh.db.Close()
	}
	sh.db, sh.writable, sh.frozenAt = nil, false, 0
	return err
}

// service holds the shards of one host, and implements driver.Driver.
type service struct {
	engine           engine
	address, startID string
	shards           sync.Map // from a partition's name to its *shard
}

// lock returns a partition's shard with the lock held. An unknown partition is closed.
func (s *service) lock(partition string) *shard {
	found, _ := s.shards.LoadOrStore(partition, &shard{})
	sh := found.(*shard)
	sh.mu.Lock()
	return sh
}

func (s *service) Describe(context.Context) (driver.Description, error) {
	return driver.Description{
		Version: s.engine.version, Needs: s.engine.needs, Started: s.startID, Address: s.address,
	}, nil
}

func (s *service) Open(_ context.Context, p driver.Partition, fresh bool) error {
	sh := s.lock(p.Name)
	defer sh.mu.Unlock()
	if sh.writable && sh.dir == p.Directory {
		return nil
	}
	if err := sh.close(); err != nil {
		return err
	}
	m := readWrite
	if fresh {
		m = create
	}
	db, err := s.engine.open(p.Directory, m)
	if err != nil {
		return err
	}
	sh.db, sh.dir, sh.writable = db, p.Directory, true
	return nil
}

// Freeze closes the database. Merely refusing writes would leave files open for writing, and compactions running.
func (s *service) Freeze(_ context.Context, p driver.Partition) (uint64, error) {
	sh := s.lock(p.Name)
	defer sh.mu.Unlock()
	if !sh.writable {
		return sh.frozenAt, nil
	}
	position, err := sh.db.position()
	if err != nil {
		return 0, err
	}
	err = sh.close()
	sh.frozenAt = position
	if err == nil && s.engine.readsWhileFrozen {
		sh.db, err = s.engine.open(sh.dir, readOnly)
	}
	return position, err
}

func (s *service) Close(_ context.Context, p driver.Partition) error {
	sh := s.lock(p.Name)
	defer sh.mu.Unlock()
	return sh.close()
}

// Check opens the copy read-only, so that no background work starts, and closes the copy before the agent renames the
// directory.
func (s *service) Check(_ context.Context, p driver.Partition) (uint64, error) {
	sh := s.lock(p.Name)
	defer sh.mu.Unlock()
	if err := sh.close(); err != nil {
		return 0, err
	}
	db, err := s.engine.open(p.Directory, readOnly)
	if err != nil {
		return 0, err
	}
	position, err := db.position()
	return position, errors.Join(err, db.Close())
}

func (s *service) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return s.engine.files, nil
}
