package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
)

// journalName is a shard's only file. Each line is one entry, in JSON.
const journalName = "journal"

type entry struct{ Key, Value []byte }

var (
	errNotServed = errors.New("the partition is not served here")
	errNotFound  = errors.New("no such key")
)

// shard is the storage engine of one partition. The zero value is closed.
type shard struct {
	// mu is held for a whole write, so that freeze waits for the write in progress.
	mu      sync.Mutex
	journal *os.File // nil while the shard is frozen or closed
	values  map[string][]byte
	size    int64 // of the journal's complete lines
}

// put returns once the value is durable.
func (s *shard) put(key string, value []byte) error {
	line, err := json.Marshal(entry{[]byte(key), value})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.journal == nil {
		return errNotServed
	}
	n, err := s.journal.Write(append(line, '\n'))
	if err := cmp.Or(err, s.journal.Sync()); err != nil {
		// The end of the journal is now unknown, so no write may follow. The next start recovers as after a crash.
		log.Fatal(err)
	}
	s.values[key] = value
	s.size += int64(n)
	return nil
}

func (s *shard) get(key string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.journal == nil {
		return nil, errNotServed
	}
	value, ok := s.values[key]
	if !ok {
		return nil, errNotFound
	}
	return value, nil
}

// open loads the journal in dir, unless the shard is already open. A missing journal is an error unless create is set.
func (s *shard) open(dir string, create bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.journal != nil {
		return nil
	}
	flags := os.O_WRONLY | os.O_APPEND
	if create {
		flags |= os.O_CREATE
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
	}
	journal, err := os.OpenFile(filepath.Join(dir, journalName), flags, 0o600)
	if err != nil {
		return err
	}
	values, size, err := replay(dir)
	if err == nil {
		// Drop a torn last line. Then make the rest durable, with the names of a new journal and a new directory.
		err = errors.Join(journal.Truncate(size), journal.Sync(), syncDir(dir), syncDir(filepath.Dir(dir)))
	}
	if err != nil {
		return errors.Join(err, journal.Close())
	}
	s.journal, s.values, s.size = journal, values, size
	return nil
}

// freeze stops reads and writes, and returns the journal's final size. A repeated call returns the same size.
func (s *shard) freeze() (size int64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.journal != nil {
		err = s.journal.Close()
		s.journal, s.values = nil, nil
	}
	return s.size, err
}

// close is like freeze, but forgets the size, because the partition may grow on another node.
func (s *shard) close() error {
	_, err := s.freeze()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.size = 0
	return err
}

// replay reads the journal in dir, and returns its values and the size of its complete lines.
func replay(dir string) (values map[string][]byte, size int64, err error) {
	path := filepath.Join(dir, journalName)
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, 0, err
	}
	values = map[string][]byte{}
	for line := range bytes.Lines(data) {
		if !bytes.HasSuffix(line, []byte("\n")) {
			break // a crash interrupted this write, which was therefore never acknowledged
		}
		var e entry
		if err := json.Unmarshal(line, &e); err != nil {
			return nil, 0, fmt.Errorf("%s is damaged at byte %d: %w", path, size, err)
		}
		values[string(e.Key)] = e.Value
		size += int64(len(line))
	}
	return values, size, nil
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
