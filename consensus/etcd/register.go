package etcd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// takenFor is how long a name must stay in use before that is fatal. By then the lease of an earlier process has
// expired.
const takenFor = 15 * time.Second

// errAgain tells the caller to reread the keys and retry.
var errAgain = errors.New("the keys changed concurrently")

// firstRegistration registers at startup. An already registered controller gives up after startTimeout and starts
// without etcd.
func (b *Backend) firstRegistration(ctx context.Context) error {
	known := b.dir.ID != 0 && !b.dir.Founds
	if known {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, startTimeout)
		defer cancel()
	}
	var last error
	for {
		err := b.register(ctx)
		if err == nil || errors.As(err, new(fatalError)) {
			return err
		}
		if last = err; !errors.Is(err, errAgain) {
			b.log.Info("waiting for etcd", zap.Strings("endpoints", b.cfg.Endpoints), zap.Error(err))
		}
		if !backoff.Sleep(ctx, retryPause) {
			if known {
				b.log.Warn("starting without etcd", zap.Error(last))
				return nil
			}
			return fmt.Errorf("wait for etcd at %s: %w", strings.Join(b.cfg.Endpoints, ", "), last)
		}
	}
}

// register creates or updates this controller's record. It runs before each session, to detect that another cluster or
// controller has taken over the keys.
func (b *Backend) register(ctx context.Context) error {
	self := b.keys.controllers() + b.cfg.Name
	resp, err := try(ctx, b, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return b.cli.Txn(ctx).Then(clientv3.OpGet(b.keys.cluster()), clientv3.OpGet(self),
			clientv3.OpGet(b.keys.election(), clientv3.WithPrefix())).Commit()
	})
	if err != nil {
		return err
	}
	owner, mine, alive := resp.Responses[0].GetResponseRange(), resp.Responses[1].GetResponseRange(),
		resp.Responses[2].GetResponseRange()
	if len(owner.Kvs) == 0 {
		return b.createCluster(ctx)
	}
	var c clusterRecord
	if err := json.Unmarshal(owner.Kvs[0].Value, &c); err != nil || c.ID == "" {
		return fatal("%w: %s in etcd was not written by naradctl-plane: choose another prefix",
			ErrForeign, b.keys.cluster())
	}
	switch {
	case c.Format != format:
		return fatal("%w: the keys under %s have format %d, this program reads %d: use the version that wrote them",
			ErrForeign, b.keys, c.Format, format)
	case b.dir.Founds && c.ID != b.dir.Cluster:
		return fatal("%w: a restored state needs a prefix of its own, and %s holds cluster %s: choose another prefix, "+
			"or delete that cluster's "+
			"keys if it is obsolete and all its controllers are stopped: etcdctl del --prefix %s/", ErrForeign, b.keys,
			c.ID, b.keys)
	case b.dir.Cluster != "" && c.ID != b.dir.Cluster:
		return fatal("%w: %s holds cluster %s, and %s belongs to cluster %s: check endpoints and prefix, "+
			"or empty the directory to join that cluster",
			ErrForeign, b.keys, c.ID, b.cfg.DataDir, b.dir.Cluster)
	}
	if _, err := b.verifyLog(ctx); err != nil {
		return err
	}
	want := controllerRecord{
		ID: uint64(b.dir.ID), Address: b.cfg.AdvertiseAddress, StoreID: b.dir.StoreID, Applied: b.sm.AppliedIndex(),
	}
	var have controllerRecord
	ops := []clientv3.Op{}
	conditions := []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(self), "=", 0)}
	if len(mine.Kvs) > 0 {
		if err := json.Unmarshal(mine.Kvs[0].Value, &have); err != nil {
			return fatal("%w: %s in etcd is corrupt: delete it and restart", ErrForeign, self)
		}
		conditions = []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(self), "=", mine.Kvs[0].ModRevision)}
	}
	running := slices.ContainsFunc(alive.Kvs, func(kv *mvccpb.KeyValue) bool {
		return string(kv.Value) == fmt.Sprint(have.ID)
	})
	switch {
	case running && have.StoreID == want.StoreID && have.Address != want.Address:
		// A clone must not redirect the calls for the running original. The error is never fatal, because the key may
		// be left from this controller's own run at an earlier address.
		backoff.Sleep(ctx, time.Second) // a clone repeats this for as long as it runs
		return fmt.Errorf("controller %s still runs at %s; if this is a clone of it, stop this one",
			b.cfg.Name, have.Address)
	case have.ID == 0 && want.ID == 0: // first registration: assign an ID
		c.Controllers++
		want.ID = c.Controllers
		ops = append(ops, clientv3.OpPut(b.keys.cluster(), marshal(c)))
		conditions = append(conditions,
			clientv3.Compare(clientv3.ModRevision(b.keys.cluster()), "=", owner.Kvs[0].ModRevision))
	case have.ID == 0 || have.StoreID == want.StoreID:
		want.ID = max(want.ID, have.ID)
	default:
		// The name is registered with another data directory. etcd has all of that directory's state, so an empty
		// directory may take over the name once the other controller is down.
		if running {
			return b.taken(have)
		}
		if b.dir.Cluster != "" {
			return fatal("%w: controller %s is now registered with another data directory: "+
				"empty %s and give this controller a different name", ErrForeign, b.cfg.Name, b.cfg.DataDir)
		}
		want.ID, want.StoreID = have.ID, have.StoreID
	}
	b.takenSince = time.Time{}
	ops = append(ops, clientv3.OpPut(self, marshal(want)))
	if err := b.commit(ctx, conditions, ops...); err != nil {
		return err
	}
	// If a crash loses this write, the next start recognizes the record by its store ID.
	if id := (identity{StoreID: want.StoreID, Cluster: c.ID, ID: consensus.ID(want.ID)}); id != b.dir.identity {
		if err := b.dir.save(id); err != nil {
			return fatalError{err}
		}
	}
	b.mu.Lock()
	b.mu.self = b.dir.ID
	b.mu.Unlock()
	return nil
}

// taken returns the error for a name that a live controller uses. The error becomes fatal after takenFor.
func (b *Backend) taken(have controllerRecord) error {
	if b.takenSince.IsZero() {
		b.takenSince = time.Now()
	}
	if time.Since(b.takenSince) > takenFor {
		return fatal("%w: controller %s runs at %s with another data directory: give this one a different name",
			ErrForeign, b.cfg.Name, have.Address)
	}
	return fmt.Errorf("controller %s still runs at %s", b.cfg.Name, have.Address)
}

// createCluster initializes an empty prefix, with this controller's restored state if it has one.
func (b *Backend) createCluster(ctx context.Context) error {
	c := clusterRecord{Format: format, ID: strings.ReplaceAll(uuid.NewString(), "-", "")}
	var ops []clientv3.Op
	switch {
	case b.dir.Founds:
		c.ID, c.Controllers = b.dir.Cluster, uint64(b.dir.ID)
		s, err := b.saveState(ctx, 0, func(ctx context.Context, ops ...clientv3.Op) error {
			return b.commit(ctx, nil, ops...)
		})
		if err != nil {
			return fmt.Errorf("upload the restored state to etcd: %w", err)
		}
		ops = append(ops, clientv3.OpPut(b.keys.state(), marshal(s)))
	case b.dir.Cluster != "":
		return b.rolledBack("prefix %s is empty (check the endpoints and the prefix first)", b.keys)
	}
	ops = append(ops, clientv3.OpPut(b.keys.cluster(), marshal(c)),
		clientv3.OpPut(b.keys.head(), formatIndex(b.sm.AppliedIndex())))
	err := b.commit(ctx, []clientv3.Cmp{
		clientv3.Compare(clientv3.CreateRevision(b.keys.cluster()), "=", 0),
		clientv3.Compare(clientv3.CreateRevision(b.keys.head()), "=", 0),
	}, ops...)
	if err == nil {
		b.log.Info("created a new cluster", zap.String("prefix", string(b.keys)), zap.String("cluster", c.ID),
			zap.Uint64("index", b.sm.AppliedIndex()))
		err = errAgain // now there is a cluster to register with
	}
	return err
}

// commit writes ops if the conditions hold, and otherwise returns errAgain.
func (b *Backend) commit(ctx context.Context, conditions []clientv3.Cmp, ops ...clientv3.Op) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	resp, err := b.cli.Txn(ctx).If(conditions...).Then(ops...).Commit()
	if err == nil && !resp.Succeeded {
		err = errAgain
	}
	return err
}

func marshal(v any) string {
	raw, err := json.Marshal(v)
	if err != nil {
		panic(err) // structs of numbers and strings always encode
	}
	return string(raw)
}
