package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// accessList is the agent's copy of the grants. The copy is persisted, because the grants must also apply after a start
// without controllers.
type accessList struct {
	current atomic.Pointer[cluster.Access]
	wake    chan struct{}
	syncing sync.Mutex
}

func (l *accessList) load(db *DB) error {
	l.wake = make(chan struct{}, 1)
	b, err := db.get(accessKey)
	if err != nil {
		return err
	}
	m := &planev1.SyncAccessResponse{}
	if err := proto.Unmarshal(b, m); err != nil {
		return fmt.Errorf("read the access list: %w", err)
	}
	a := wire.AccessFromProto(m)
	l.current.Store(&a)
	return nil
}

// observeVersion schedules a sync if the leader's version, sent in each heartbeat response, differs from the local one.
func (l *accessList) observeVersion(version uint64) {
	if version != uint64(l.current.Load().Version) {
		l.refresh()
	}
}

// refresh schedules a sync. It does not block.
func (l *accessList) refresh() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *accessList) follow(ctx context.Context, c *Client, db *DB, log *zap.Logger) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.wake:
		}
		if err := l.sync(ctx, c, db); err != nil && ctx.Err() == nil {
			log.Warn("cannot update the access list; the previous one stays in effect", zap.Error(err))
			backoff.Sleep(ctx, time.Second)
		}
	}
}

func (l *accessList) sync(ctx context.Context, c *Client, db *DB) error {
	l.syncing.Lock()
	defer l.syncing.Unlock()
	have := uint64(l.current.Load().Version)
	m, err := c.access.SyncAccess(ctx, &planev1.SyncAccessRequest{Version: have})
	if unimplemented(err) {
		return nil
	}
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
	l.current.Store(&a)
	return nil
}

// unimplemented reports whether a controller predates access control. The cluster then cannot have any grants.
func unimplemented(err error) bool {
	e, ok := errors.AsType[*failover.UnreachableError](err)
	return ok && slices.ContainsFunc(e.Attempts, func(a failover.Attempt) bool {
		return connect.CodeOf(a.Err) == connect.CodeUnimplemented
	})
}

// Access returns the current access list. The caller must not modify it.
func (a *Agent) Access() cluster.Access { return *a.access.current.Load() }

// Controllers returns the controller addresses that calls are sent to.
func (a *Agent) Controllers() []string { return a.client.pool.ForCalls() }
