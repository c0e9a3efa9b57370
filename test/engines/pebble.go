package main

import (
	"bytes"
	"errors"
	"strconv"

	"github.com/cockroachdb/pebble/v2"

	"github.com/naradctl/naradctl-plane/driver"
)

var pebbleEngine = engine{
	version: "pebble 2",
	// The write-ahead logs are not appended files: Pebble renames an obsolete log and overwrites it from the start.
	files: driver.Files{Sealed: []string{"*.sst"}, Omitted: []string{"LOCK"}},
	open:  openPebble,
}

// counterKey holds the number of writes, which is the shard's position.
const counterKey = "\x00writes"

type pebbleShard struct{ *pebble.DB }

func openPebble(dir string, m mode) (database, error) {
	db, err := pebble.Open(dir, &pebble.Options{ReadOnly: m == readOnly, ErrorIfNotExists: m != create})
	if err != nil {
		return nil, err
	}
	return pebbleShard{db}, nil
}

func (s pebbleShard) position() (uint64, error) {
	text, err := s.get([]byte(counterKey))
	if errors.Is(err, errNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(string(text), 10, 64)
}

func (s pebbleShard) put(key, value []byte) error {
	writes, err := s.position()
	if err != nil {
		return err
	}
	batch := s.NewBatch()
	defer batch.Close()
	counter := strconv.AppendUint(nil, writes+1, 10)
	if err := errors.Join(batch.Set(key, value, nil), batch.Set([]byte(counterKey), counter, nil)); err != nil {
		return err
	}
	return batch.Commit(pebble.Sync)
}

func (s pebbleShard) get(key []byte) ([]byte, error) {
	borrowed, loan, err := s.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, errNotFound
	}
	if err != nil {
		return nil, err
	}
	value := bytes.Clone(borrowed)
	return value, loan.Close()
}

func (s pebbleShard) keys() (keys []string, err error) {
	iter, err := s.NewIter(nil)
	if err != nil {
		return nil, err
	}
	for iter.First(); iter.Valid(); iter.Next() {
		if key := string(iter.Key()); key != counterKey {
			keys = append(keys, key)
		}
	}
	return keys, iter.Close()
}

func (s pebbleShard) backup(dir string) error { return s.Checkpoint(dir) }
