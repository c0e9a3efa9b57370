// Package linestore is a small replicating store for tests. A partition is one append-only file of keys, and a
// standby streams that file from its source. It implements the whole driver contract, so tests can exercise warm moves
// in milliseconds, and inject faults by overriding single methods.
package linestore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	// DataFile holds the keys, one per line.
	DataFile = "lines"
	roleFile = "role"
	history  = "lines-1"
	poll     = 2 * time.Millisecond
)

// Store is the store of one host. The zero value is ready for use.
type Store struct {
	mu    sync.Mutex
	parts map[string]*partition
}

type partition struct {
	dir         string
	open        bool
	replicating bool
	// stop ends the standby's stream, and done is closed when it has ended.
	stop context.CancelFunc
	done chan struct{}
}

var _ driver.Replicator = (*Store)(nil)

// with runs fn under the store's lock.
func (s *Store) with(p driver.Partition, fn func(*partition) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.parts == nil {
		s.parts = map[string]*partition{}
	}
	if s.parts[p.Name] == nil {
		s.parts[p.Name] = &partition{}
	}
	return fn(s.parts[p.Name])
}

func (s *Store) whileOpen(p driver.Partition, fn func(*partition) error) error {
	return s.with(p, func(at *partition) error {
		if !at.open {
			return fmt.Errorf("%s is not open", p.Name)
		}
		return fn(at)
	})
}

func size(dir string) (uint64, error) {
	info, err := os.Stat(filepath.Join(dir, DataFile))
	if err != nil {
		return 0, err
	}
	return uint64(info.Size()), nil
}

func appendTo(dir string, from io.Reader) error {
	f, err := os.OpenFile(filepath.Join(dir, DataFile), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, from)
	return errors.Join(err, f.Close())
}

func role(dir string) string {
	text, _ := os.ReadFile(filepath.Join(dir, roleFile)) // a primary has no such file
	return string(text)
}

func setRole(dir, role string) error {
	return os.WriteFile(filepath.Join(dir, roleFile), []byte(role), 0o600)
}

// Write is a client's write.
func (s *Store) Write(_ context.Context, p driver.Partition, key string) error {
	return s.whileOpen(p, func(at *partition) error { return appendTo(at.dir, bytes.NewBufferString(key+"\n")) })
}

// Read returns nil if a client finds the key.
func (s *Store) Read(_ context.Context, p driver.Partition, key string) error {
	return s.whileOpen(p, func(at *partition) error {
		text, err := os.ReadFile(filepath.Join(at.dir, DataFile))
		if err == nil && !bytes.Contains(text, []byte(key+"\n")) {
			err = fmt.Errorf("%.40s is missing", key)
		}
		return err
	})
}

// Busy reports whether any partition is prepared for replication or runs as a standby.
func (s *Store) Busy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, at := range s.parts {
		if at.replicating || at.stop != nil {
			return true
		}
	}
	return false
}

// Describe implements driver.Driver.
func (s *Store) Describe(context.Context) (driver.Description, error) {
	return driver.Description{Version: "1"}, nil
}

// Open implements driver.Driver.
func (s *Store) Open(_ context.Context, p driver.Partition, fresh bool) error {
	return s.with(p, func(at *partition) error {
		if fresh {
			if err := errors.Join(os.MkdirAll(p.Directory, 0o700), appendTo(p.Directory, &bytes.Buffer{})); err != nil {
				return err
			}
		}
		if _, err := size(p.Directory); err != nil {
			return err
		}
		if role(p.Directory) == "standby" {
			return errors.New("the standby has not been proven")
		}
		at.dir, at.open = p.Directory, true
		return os.RemoveAll(filepath.Join(p.Directory, roleFile))
	})
}

// Freeze implements driver.Driver.
func (s *Store) Freeze(ctx context.Context, p driver.Partition) (uint64, error) {
	return 0, s.Close(ctx, p)
}

// Close implements driver.Driver.
func (s *Store) Close(_ context.Context, p driver.Partition) error {
	var done chan struct{}
	err := s.with(p, func(at *partition) error {
		if at.stop != nil {
			at.stop()
		}
		done = at.done
		at.open, at.stop, at.done = false, nil, nil
		return nil
	})
	if done != nil {
		<-done
	}
	return err
}

// Check implements driver.Driver.
func (s *Store) Check(_ context.Context, p driver.Partition) (uint64, error) {
	return size(p.Directory)
}

// Files implements driver.Driver.
func (s *Store) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{Appended: []string{DataFile}}, nil
}

// Probe implements driver.Prober.
func (s *Store) Probe(_ context.Context, p driver.Partition) error {
	return s.whileOpen(p, func(*partition) error { return nil })
}

// Offer implements driver.Preflighter.
func (s *Store) Offer(ctx context.Context, p driver.Partition) (driver.Offer, error) {
	return driver.Offer{Plan: driver.Plan{Warm: true, Pause: 50 * time.Millisecond}, Spec: []byte(history)},
		s.Probe(ctx, p)
}

// Preflight implements driver.Preflighter.
func (s *Store) Preflight(_ context.Context, _ driver.Partition, offer driver.Offer) (driver.Plan, error) {
	return driver.Plan{Warm: string(offer.Spec) == history}, nil
}

// StartReplication implements driver.Replicator.
func (s *Store) StartReplication(_ context.Context, p driver.Partition) ([]byte, error) {
	return []byte(history), s.whileOpen(p, func(at *partition) error {
		at.replicating = true
		return nil
	})
}

// StopReplication implements driver.Replicator.
func (s *Store) StopReplication(_ context.Context, p driver.Partition) error {
	return s.with(p, func(at *partition) error {
		at.replicating = false
		return nil
	})
}

// DialSource implements driver.Replicator. The standby sends an offset, and receives the file from there until the
// source stops.
func (s *Store) DialSource(_ context.Context, p driver.Partition) (net.Conn, error) {
	f, err := os.Open(filepath.Join(p.Directory, DataFile))
	if err != nil {
		return nil, err
	}
	client, server := net.Pipe()
	go func() {
		defer f.Close()
		defer server.Close()
		var offset int64
		err := binary.Read(server, binary.BigEndian, &offset)
		if err == nil {
			_, err = f.Seek(offset, io.SeekStart)
		}
		for more := true; more && err == nil; time.Sleep(poll) {
			_ = s.with(p, func(at *partition) error {
				more = at.open && at.replicating
				return nil
			})
			_, err = io.Copy(server, f)
		}
	}()
	return client, nil
}

// Position implements driver.Replicator.
func (s *Store) Position(_ context.Context, p driver.Partition) (uint64, error) {
	return size(p.Directory)
}

// PrepareCutover implements driver.Replicator.
func (s *Store) PrepareCutover(context.Context, driver.Partition) error { return nil }

// Cutover implements driver.Replicator.
func (s *Store) Cutover(ctx context.Context, p driver.Partition) (driver.Final, error) {
	if err := s.Close(ctx, p); err != nil {
		return driver.Final{}, err
	}
	position, err := size(p.Directory)
	return driver.Final{Position: position, History: history}, err
}

// Standby implements driver.Replicator.
func (s *Store) Standby(ctx context.Context, p driver.Partition, from driver.Upstream) (driver.StandbyStatus, error) {
	if role(p.Directory) == "proven" {
		return driver.StandbyStatus{Lost: "it was detached"}, nil
	}
	if string(from.Spec) != history {
		return driver.StandbyStatus{}, fmt.Errorf("unknown spec %q", from.Spec)
	}
	if !s.streaming(p) {
		if err := s.follow(ctx, p, from); err != nil {
			return driver.StandbyStatus{}, err
		}
	}
	position, err := size(p.Directory)
	return driver.StandbyStatus{Ready: true, Position: position}, err
}

func (s *Store) streaming(p driver.Partition) (running bool) {
	_ = s.with(p, func(at *partition) error {
		select {
		case <-at.done:
		default:
			running = at.done != nil
		}
		return nil
	})
	return running
}

func (s *Store) follow(ctx context.Context, p driver.Partition, from driver.Upstream) error {
	if err := errors.Join(setRole(p.Directory, "standby"), appendTo(p.Directory, &bytes.Buffer{})); err != nil {
		return err
	}
	offset, err := size(p.Directory)
	if err != nil {
		return err
	}
	conn, err := from.Dial(ctx)
	if err != nil {
		return err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer conn.Close()
		if binary.Write(conn, binary.BigEndian, offset) == nil {
			_ = appendTo(p.Directory, conn) // the next poll reconnects
		}
	}()
	return s.with(p, func(at *partition) error {
		at.stop, at.done = func() { _ = conn.Close() }, done
		return nil
	})
}

// Prove implements driver.Replicator.
func (s *Store) Prove(ctx context.Context, p driver.Partition, final driver.Final) error {
	if final.History != history {
		return fmt.Errorf("the standby does not follow history %q", final.History)
	}
	for {
		streaming := s.streaming(p)
		position, err := size(p.Directory)
		switch {
		case err != nil:
			return err
		case position >= final.Position:
			return errors.Join(s.Close(ctx, p), setRole(p.Directory, "proven"))
		case !streaming || !backoff.Sleep(ctx, poll):
			return fmt.Errorf("the standby ends at %d", position)
		}
	}
}
