package directory

import (
	"context"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// durable is a driver whose preparation for a standby survives a crash, and can be undone only on a running service.
type durable struct {
	driver.Driver
	driver.Replicator
	runs     func() bool
	prepared bool
}

func (d *durable) StartReplication(context.Context, driver.Partition) ([]byte, error) {
	d.prepared = true
	return nil, nil
}

func (d *durable) StopReplication(context.Context, driver.Partition) error {
	d.prepared = d.prepared && !d.runs()
	return nil
}

// crashable serves part through a durable driver, and returns a function that crashes its service.
type crashable func(t *testing.T) (s *Store, d *durable, crash func())

func crashableProcess(t *testing.T) (*Store, *durable, func()) {
	l := redis(t)
	d := &durable{Driver: l.opts.Driver, runs: func() bool { return len(l.servers()) > 0 }}
	l.replaceDriver(d)
	return l.Store, d, l.kill
}

func crashableDriver(t *testing.T) (*Store, *durable, func()) {
	n := newNotes()
	d := &durable{Driver: n, runs: func() bool { return len(n.file) > 0 }}
	s, err := Open(Options{
		Dir: t.TempDir(), Driver: d, Unwatched: true,
		Name: func(cluster.PartitionID) (string, bool) { return "notes/0", true },
	})
	must.OK(t, err)
	must.OK(t, s.Create(part, topicID))
	must.OK(t, s.Open(part, 1))
	return s, d, func() {
		for _, f := range n.file {
			must.OK(t, f.Close())
		}
		clear(n.file)
		n.started++
	}
}

func TestReplicationIsUndoneAfterAnUnnoticedExit(t *testing.T) {
	const move = 5
	for service, serve := range map[string]crashable{"process": crashableProcess, "driver": crashableDriver} {
		for startTrigger, undo := range map[string]func(*Store){
			"cancelled": func(s *Store) { _ = s.StopReplication(part, move) }, // the store retries a failure
			"expired":   (*Store).Look,
		} {
			t.Run(service+"/"+startTrigger, func(t *testing.T) {
				s, d, crash := serve(t)
				s.Look()
				_, err := s.StartReplication(t.Context(), part, move)
				must.OK(t, err)
				crash()
				undo(s)
				s.Look()
				must.OK(t, s.Open(part, 1))
				s.Look()
				if r, _ := s.stateOf(part).active(); d.prepared || r.Replicating != 0 {
					t.Errorf("after the restart: prepared %t, recorded for move %d", d.prepared, r.Replicating)
				}
			})
		}
	}
}
