package redis

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// standbyLags holds back the replication stream, as a congested link does. A correct move only takes longer.
var standbyLags atomic.Bool

type laggingStream struct{ net.Conn }

func (c laggingStream) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if standbyLags.Load() {
		time.Sleep(5 * time.Second)
	}
	return n, err
}

func dialLagging(d *Driver, ctx context.Context, p driver.Partition) (net.Conn, error) {
	conn, err := d.realDialSource(ctx, p)
	if err != nil {
		return nil, err
	}
	return laggingStream{conn}, nil
}

// startLag lets clients write what the standby does not receive in time.
func startLag() {
	time.Sleep(300 * time.Millisecond)
	standbyLags.Store(true)
	time.Sleep(300 * time.Millisecond)
	trigger.Fire()
}

// The final position and the counts of keys are read before the freeze.
//
//planted:bug redis-position-before-freeze redis blind
//planted:wrap server.freeze
func positionBeforeFreeze(s *server, ctx context.Context, before settings) (settings, error) {
	// The clients are idle for a moment, so that the standby stops exactly at this position and has these counts.
	trigger.Must(s.client.pipeline(ctx, pauseWrites))
	early, err := s.client.info(ctx)
	trigger.Must(err)
	startLag()
	trigger.Must(s.client.run(ctx, "client", "unpause"))
	time.Sleep(300 * time.Millisecond)
	_, err = s.realFreeze(ctx, before)
	return early, err
}

//planted:wrap Driver.DialSource
func dialBeforeFreeze(d *Driver, ctx context.Context, p driver.Partition) (net.Conn, error) {
	return dialLagging(d, ctx, p)
}

// The final position is the one that the standby has acknowledged, and the counts of keys are left out.
//
//planted:bug redis-position-of-standby redis aimed
//planted:wrap server.freeze
func positionOfStandby(s *server, ctx context.Context, before settings) (settings, error) {
	startLag()
	info, err := s.realFreeze(ctx, before)
	for _, replica := range replicasOf(info) {
		info["master_repl_offset"] = replica["offset"]
		delete(info, "db0")
	}
	return info, err
}

//planted:wrap Driver.DialSource
func dialOfStandby(d *Driver, ctx context.Context, p driver.Partition) (net.Conn, error) {
	return dialLagging(d, ctx, p)
}

// The proof accepts any offset.
//
//planted:bug redis-proof-does-not-wait redis aimed
//planted:wrap reached
func reachedAtOnce(info settings, final driver.Final) (bool, error) {
	final.Position = 0
	return realReached(info, final)
}

//planted:wrap server.freeze
func freezeWithLag(s *server, ctx context.Context, before settings) (settings, error) {
	startLag()
	return s.realFreeze(ctx, before)
}

//planted:wrap Driver.DialSource
func dialWithLag(d *Driver, ctx context.Context, p driver.Partition) (net.Conn, error) {
	return dialLagging(d, ctx, p)
}

// The freeze neither pauses nor disconnects the clients, which write until the server is stopped.
//
//planted:bug redis-freeze-stops-no-writes redis aimed
//planted:wrap server.freeze
func freezeNothing(s *server, ctx context.Context, before settings) (settings, error) {
	pause, kill := pauseWrites, killClients
	defer func() { pauseWrites, killClients = pause, kill }()
	pauseWrites, killClients = command{"ping"}, command{"ping"}
	trigger.Fire()
	return s.realFreeze(ctx, before)
}

//planted:wrap server.savePaused
func saveLater(s *server, ctx context.Context) error {
	time.Sleep(300 * time.Millisecond)
	trigger.Must(s.connect(ctx))
	trigger.Must(s.client.pipeline(ctx, pauseWrites, killClients))
	return s.realSavePaused(ctx)
}
