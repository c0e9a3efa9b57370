package etcd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	// The intervals between health checks while etcd is healthy and unhealthy.
	healthyInterval, unhealthyInterval = 10 * time.Second, time.Second
	// nearlyFull is the fraction of etcd's quota above which a warning is reported.
	nearlyFull = 0.9
)

// runHealth monitors etcd for Status.Trouble. The result is informational only.
func (b *Backend) runHealth() error {
	for {
		found := b.checkHealth(b.Stopping)
		if b.Stopping.Err() != nil {
			return nil
		}
		b.mu.Lock()
		news := !slices.Equal(found, b.mu.trouble)
		b.mu.trouble = found
		b.mu.Unlock()
		if news && len(found) > 0 {
			b.log.Warn("etcd is unhealthy", zap.Strings("trouble", found))
		} else if news {
			b.log.Info("etcd is healthy again")
		}
		if len(found) == 0 {
			// Check early if etcd stops responding.
			ctx, cancel := context.WithTimeout(b.Stopping, healthyInterval)
			_ = b.wait(ctx, func() bool { return b.now().Sub(b.mu.heard) > b.cfg.LeaseTTL })
			cancel()
		}
		if !backoff.Sleep(b.Stopping, unhealthyInterval) {
			return nil
		}
	}
}

// checkHealth queries all endpoints concurrently and returns one sentence per problem.
func (b *Backend) checkHealth(ctx context.Context) []string {
	answers := make([]*clientv3.StatusResponse, len(b.cfg.Endpoints))
	errs := make([]error, len(answers))
	var wg sync.WaitGroup
	for i, e := range b.cfg.Endpoints {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, unhealthyInterval)
			defer cancel()
			answers[i], errs[i] = b.memberStatus(ctx, e)
		})
	}
	denied := b.checkAccess(ctx)
	wg.Wait()
	if denied != nil {
		return []string{fmt.Sprintf(
			"etcd denies access to %s/ (%s): check the controller's etcd user, password and role",
			b.keys, brief(denied))}
	}
	return diagnose(b.cfg.Endpoints, answers, errs)
}

// checkAccess returns an error if etcd rejects this controller's credentials or permissions.
func (b *Backend) checkAccess(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, unhealthyInterval)
	defer cancel()
	if _, err := b.cli.Get(ctx, b.keys.head(), clientv3.WithSerializable()); refused(err) {
		return err
	}
	return nil
}

// memberStatus returns one member's status. Some etcd releases restrict the Status call to root. There the result is
// assembled from calls that other users may make, and lacks the database size.
func (b *Backend) memberStatus(ctx context.Context, endpoint string) (*clientv3.StatusResponse, error) {
	status, err := b.cli.Status(ctx, endpoint)
	// Some releases send this error without its gRPC code.
	if err == nil || !refused(err) && !strings.Contains(err.Error(), "permission denied") {
		return status, err
	}
	return b.unprivilegedStatus(ctx, endpoint)
}

func (b *Backend) unprivilegedStatus(ctx context.Context, endpoint string) (*clientv3.StatusResponse, error) {
	conn, err := b.cli.Dial(endpoint)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	read := &etcdserverpb.RangeRequest{Key: []byte(b.keys.head()), Serializable: true}
	_, err = etcdserverpb.NewKVClient(conn).Range(clientv3.WithRequireLeader(ctx), read)
	if errors.Is(rpctypes.Error(err), rpctypes.ErrNoLeader) {
		return &clientv3.StatusResponse{}, nil
	}
	if err != nil {
		return nil, err
	}
	const unidentifiedLeader = 1
	status := &clientv3.StatusResponse{Leader: unidentifiedLeader}
	// Alarms may be restricted, too. Refused writes still name them.
	alarms, _ := etcdserverpb.NewMaintenanceClient(conn).Alarm(ctx, &etcdserverpb.AlarmRequest{})
	for _, alarm := range alarms.GetAlarms() {
		status.Errors = append(status.Errors, alarm.GetAlarm().String())
	}
	return status, nil
}

// diagnose derives the problems from the members' responses.
func diagnose(endpoints []string, answers []*clientv3.StatusResponse, errs []error) []string {
	var out, silent, leaderless []string
	add := func(text string) {
		if !slices.Contains(out, text) {
			out = append(out, text)
		}
	}
	led := false
	for i, a := range answers {
		if errs[i] != nil {
			silent = append(silent, fmt.Sprintf("%s (%s)", endpoints[i], brief(errs[i])))
			continue
		}
		if a.Leader == 0 {
			leaderless = append(leaderless, endpoints[i])
		} else {
			led = true
		}
		said := strings.Join(a.Errors, " ")
		full := strings.Contains(said, "NOSPACE")
		if full {
			add("etcd rejects writes because its space quota is exhausted (alarm NOSPACE): " +
				"compact and defragment it, then \"etcdctl alarm disarm\"")
		}
		if strings.Contains(said, "CORRUPT") {
			add("etcd rejects writes because its data is corrupt (alarm CORRUPT): " +
				"see its documentation on data corruption")
		}
		if used := float64(a.DbSize); !full && a.DbSizeQuota > 0 && used > nearlyFull*float64(a.DbSizeQuota) {
			add(fmt.Sprintf("etcd has nearly used up its space quota, %s: compact and defragment it",
				humanize.IBytes(uint64(a.DbSizeQuota))))
		}
	}
	if len(silent) > 0 {
		text := "etcd does not answer at " + strings.Join(silent, ", ")
		if led {
			text += "; other members do"
		}
		add(text)
	}
	if !led && len(leaderless) > 0 {
		add("etcd has no quorum: no leader is known to " + strings.Join(leaderless, ", "))
	}
	return out
}

// brief strips the gRPC boilerplate from an error.
func brief(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return "time-out"
	}
	text := err.Error()
	if i := strings.LastIndex(text, "desc = "); i >= 0 {
		text = text[i+len("desc = "):]
	}
	return strings.Trim(text, "\"")
}
