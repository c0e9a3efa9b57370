package nodeagent

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// accessList is who may do what, as the controllers said last. It is kept on disk, so that an agent that starts without them lets nobody in who
// may not.
type accessList struct {
	present atomic.Pointer[cluster.Access]
	news    chan struct{}
}

func (l *accessList) load(db *DB) error {
	l.news = make(chan struct{}, 1)
	b, err := db.get(accessKey)
	if err != nil {
		return err
	}
	m := &planev1.SyncAccessResponse{}
	if err := proto.Unmarshal(b, m); err != nil {
		return fmt.Errorf("read who may do what: %w", err)
	}
	a := wire.AccessFromProto(m)
	l.present.Store(&a)
	return nil
}

// heard is called with the version that the leader has, which comes with each heartbeat's answer.
func (l *accessList) heard(version uint64) {
	if version != uint64(l.present.Load().Version) {
		select {
		case l.news <- struct{}{}:
		default:
		}
	}
}

func (l *accessList) follow(ctx context.Context, c *Client, db *DB, log *zap.Logger) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.news:
		}
		if err := l.sync(ctx, c, db); err != nil && ctx.Err() == nil {
			log.Warn("who may do what is not known anew; the list before holds, and the next heartbeat asks again", zap.Error(err))
			backoff.Sleep(ctx, time.Second)
		}
	}
}

func (l *accessList) sync(ctx context.Context, c *Client, db *DB) error {
	have := uint64(l.present.Load().Version)
	m, err := c.access.SyncAccess(ctx, &planev1.SyncAccessRequest{Version: have})
	if err != nil {
		return wire.ErrorFromConnect(err)
	}
	if m.GetVersion() == have {
		return nil
	}
	b, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	if err := db.put(accessKey, b); err != nil {
		return err
	}
	a := wire.AccessFromProto(m)
	l.present.Store(&a)
	return nil
}

// Access says who may do what. The list is not to be changed.
func (a *Agent) Access() cluster.Access { return *a.access.present.Load() }

// Controllers are the addresses at which controllers are asked.
func (a *Agent) Controllers() []string { return a.client.pool.ForCalls() }
