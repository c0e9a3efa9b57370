package postgresql

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// link is the standby's way to its source. If it breaks just before the shutdown, a correct move fails its proof.
var link struct {
	sync.Mutex
	streams []net.Conn
	broken  bool
}

func dialBreakable(d *Driver, ctx context.Context, p driver.Partition) (net.Conn, error) {
	link.Lock()
	defer link.Unlock()
	if link.broken {
		return nil, errors.New("the link is broken")
	}
	conn, err := d.realDialSource(ctx, p)
	if err == nil {
		link.streams = append(link.streams, conn)
	}
	return conn, err
}

// breakLink lets clients write what the standby never receives.
func breakLink() {
	time.Sleep(300 * time.Millisecond)
	link.Lock()
	link.broken = true
	for _, conn := range link.streams {
		_ = conn.Close() // it may have ended
	}
	link.Unlock()
	time.Sleep(30 * time.Millisecond)
	trigger.Fire()
}

// The final position is read before the shutdown.
//
//planted:bug postgresql-position-before-shutdown preallocated-postgresql blind
//planted:wrap Driver.Cutover
func positionBeforeShutdown(d *Driver, ctx context.Context, p driver.Partition) (driver.Final, error) {
	early, err := d.Position(ctx, p)
	trigger.Must(err)
	final, err := d.realCutover(ctx, p)
	final.Position = early
	return final, err
}

//planted:wrap server.shutDown
func shutDownAfterPosition(s *server, ctx context.Context) error {
	breakLink()
	return s.realShutDown(ctx)
}

//planted:wrap Driver.DialSource
func dialBeforeShutdown(d *Driver, ctx context.Context, p driver.Partition) (net.Conn, error) {
	return dialBreakable(d, ctx, p)
}

// The proof does not wait for the replay.
//
//planted:bug postgresql-proof-does-not-wait preallocated-postgresql aimed
//planted:wrap server.awaitReplay
func awaitNothing(*server, context.Context, driver.Final) error { return nil }

//planted:wrap server.shutDown
func shutDownWithoutStandby(s *server, ctx context.Context) error {
	breakLink()
	return s.realShutDown(ctx)
}

//planted:wrap Driver.DialSource
func dialWithoutProof(d *Driver, ctx context.Context, p driver.Partition) (net.Conn, error) {
	return dialBreakable(d, ctx, p)
}

// An immediate shutdown counts as clean, so the final position is that of an earlier checkpoint.
//
//planted:bug postgresql-crash-counts-as-shutdown preallocated-postgresql aimed
//planted:wrap server.shutDown
func shutDownImmediately(s *server, ctx context.Context) error {
	breakLink()
	trigger.Must(s.process.Signal(syscall.SIGQUIT))
	return s.process.Wait(ctx)
}

//planted:wrap server.readControl
func readControlAsClean(s *server, ctx context.Context) (controlData, error) {
	c, err := s.realReadControl(ctx)
	c.clean = true
	return c, err
}

//planted:wrap Driver.DialSource
func dialBeforeCrash(d *Driver, ctx context.Context, p driver.Partition) (net.Conn, error) {
	return dialBreakable(d, ctx, p)
}
