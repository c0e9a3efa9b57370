package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"go.etcd.io/bbolt"
)

// bboltEngine has no file patterns, because a commit may overwrite any page.
var bboltEngine = engine{
	version:          "bbolt 1",
	needs:            []string{runtime.GOARCH}, // the file has the CPU's byte order
	readsWhileFrozen: true,
	open:             openBbolt,
}

const bboltFile = "shard.db"

var bucket = []byte("values")

type bboltShard struct{ *bbolt.DB }

func openBbolt(dir string, m mode) (database, error) {
	path := filepath.Join(dir, bboltFile)
	if m == create {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	} else if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		// bbolt would initialize a missing or empty file.
		return nil, errors.Join(fmt.Errorf("%s holds no database", dir), err)
	} else if err := checkNotTruncated(path, info.Size()); err != nil {
		return nil, err
	}
	// Without a timeout, bbolt waits indefinitely for another process's lock.
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: m == readOnly, Timeout: time.Second})
	if err != nil {
		return nil, err
	}
	return bboltShard{db}, nil
}

// checkNotTruncated refuses a file that lacks pages, because reading a missing page raises SIGBUS. Only a read-only
// open is safe for this check: a writable open already reads the freelist.
func checkNotTruncated(path string, size int64) error {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return err
	}
	err = db.View(func(tx *bbolt.Tx) error {
		if size < tx.Size() {
			return fmt.Errorf("%s is truncated: the file has %d of %d bytes", path, size, tx.Size())
		}
		return nil
	})
	return errors.Join(err, db.Close())
}

// position returns the ID of the last committed transaction.
func (s bboltShard) position() (uint64, error) {
	tx, err := s.Begin(false)
	if err != nil {
		return 0, err
	}
	id := uint64(tx.ID())
	return id, tx.Rollback()
}

func (s bboltShard) put(key, value []byte) error {
	return s.Update(func(tx *bbolt.Tx) error {
		values, err := tx.CreateBucketIfNotExists(bucket)
		if err != nil {
			return err
		}
		return values.Put(key, value)
	})
}

func (s bboltShard) get(key []byte) (value []byte, err error) {
	err = s.View(func(tx *bbolt.Tx) error {
		if values := tx.Bucket(bucket); values != nil {
			value = bytes.Clone(values.Get(key))
		}
		if value == nil {
			return errNotFound
		}
		return nil
	})
	return value, err
}

func (s bboltShard) keys() (keys []string, err error) {
	err = s.View(func(tx *bbolt.Tx) error {
		values := tx.Bucket(bucket)
		if values == nil {
			return nil
		}
		return values.ForEach(func(key, _ []byte) error {
			keys = append(keys, string(key))
			return nil
		})
	})
	return keys, err
}

func (s bboltShard) backup(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return s.View(func(tx *bbolt.Tx) error { return tx.CopyFile(filepath.Join(dir, bboltFile), 0o600) })
}
