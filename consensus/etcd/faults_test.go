package etcd_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcd"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// own starts a private etcd cluster for a disruptive test.
func own(t *testing.T, args ...string) *harness.Etcd {
	t.Helper()
	on, err := harness.StartEtcd(consensustest.Context(t), etcdBinary(t), t.TempDir(), 3, args...)
	must.OK(t, err)
	t.Cleanup(func() {
		if err := on.Stop(); err != nil {
			t.Error(err)
		}
	})
	return on
}

// wantTrouble waits until all controllers report a problem containing text, or no problem if text is empty.
func wantTrouble(t *testing.T, c *cluster, text string) {
	t.Helper()
	for i := range c.Len() {
		consensustest.Eventually(t, fmt.Sprintf("controller %d says %q", i, text), func() bool {
			trouble := strings.Join(c.Backend(i).Status().Trouble, "\n")
			return text == "" && trouble == "" || text != "" && strings.Contains(trouble, text)
		})
	}
}

// While etcd has no quorum, proposals fail, there is no leader, and the status gives the reason. Service resumes with
// the quorum.
func TestLostQuorum(t *testing.T) {
	on := own(t)
	c := newCluster(t, on, 2, 1000)
	consensustest.Propose(t, c, "before")
	l := consensustest.Leader(t, c)
	for _, m := range on.Members[1:] {
		must.OK(t, m.Kill())
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if _, _, err := c.Backend(l).Propose(ctx, []byte("maybe")); !errors.Is(err, consensus.ErrOutcomeUnknown) &&
		!errors.Is(err, consensus.ErrNotLeader) {
		t.Fatalf("propose without a quorum: %v", err)
	}
	consensustest.Eventually(t, "nobody leads", func() bool {
		return c.Backend(0).Status().Leader == 0 && c.Backend(1).Status().Leader == 0
	})
	wantTrouble(t, c, "etcd does not answer at ")
	wantTrouble(t, c, "etcd has no quorum")
	status, err := etcd.UnprivilegedStatus(c.hosts[0].backend, consensustest.Context(t), on.Endpoints[0])
	if err != nil || status.Leader != 0 {
		t.Errorf("unprivileged status without a quorum: %v, %v", status, err)
	}
	// A registered controller starts even so, and reports the problem.
	c.Restart(1 - l)
	wantTrouble(t, c, "etcd has no quorum")
	for _, m := range on.Members[1:] {
		must.OK(t, m.Start())
	}
	consensustest.Propose(t, c, "after")
	records := consensustest.Alike(t, c)
	if c.Machine(0).Count("before") != 1 || c.Machine(0).Count("after") != 1 || c.Machine(0).Count("maybe") > 1 {
		t.Fatalf("applied were %v", records)
	}
	wantTrouble(t, c, "")
}

// Proposals wait during an etcd election, and each acknowledged one is applied once.
func TestEtcdChangesItsLeader(t *testing.T) {
	on := own(t)
	c := newCluster(t, on, 2, 1000)
	cli := client(t, on)
	accepted := 0
	for round := range 3 {
		consensustest.Leader(t, c)
		for i, m := range on.Members {
			st, err := cli.Status(consensustest.Context(t), on.Endpoints[i])
			must.OK(t, err)
			if st.Leader != st.Header.MemberId {
				continue
			}
			must.OK(t, m.Signal(syscall.SIGSTOP))
			for k := range 5 {
				consensustest.Propose(t, c, fmt.Sprintf("%d/%d", round, k))
				accepted++
			}
			must.OK(t, m.Signal(syscall.SIGCONT))
			break
		}
		must.OK(t, on.WaitHealthy(consensustest.Context(t)))
	}
	if records := consensustest.Alike(t, c); len(records) != accepted || accepted == 0 {
		t.Fatalf("%d records, %d were accepted", len(records), accepted)
	}
}

// Compacting etcd's history does not force a lagging controller to restore a snapshot, because the log consists of
// current keys.
func TestHistoryCompactedByOthers(t *testing.T) {
	c := newCluster(t, sharedEtcd(t), 3, 1000)
	consensustest.Propose(t, c, "before")
	lag := (consensustest.Leader(t, c) + 1) % 3
	c.Isolate(lag, true)
	rest := []int{(lag + 1) % 3, (lag + 2) % 3}
	consensustest.ProposeMany(t, c, 50, rest...)
	c.Isolate(lag, false) // Reconnecting also compacts etcd's history.
	consensustest.WantRecords(t, c, 51)
	if c.Machine(lag).Restores() > 0 {
		t.Error("it took a snapshot, although the log was whole")
	}
}

// A leader whose lease is revoked steps down and rejoins the election without losing an entry.
func TestRevokedLease(t *testing.T) {
	c := newCluster(t, sharedEtcd(t), 3, 1000)
	consensustest.Propose(t, c, "before")
	l := consensustest.Leader(t, c)
	term := c.Backend(l).Status().Term
	cli := client(t, sharedEtcd(t))
	first, err := cli.Get(consensustest.Context(t), c.prefix+"/election/", clientv3.WithFirstCreate()...)
	if err != nil || len(first.Kvs) != 1 || uint64(first.Kvs[0].CreateRevision) != term {
		t.Fatalf("the leader's key is %v, error %v; want one of revision %d", first, err, term)
	}
	if _, err := cli.Revoke(consensustest.Context(t), clientv3.LeaseID(first.Kvs[0].Lease)); err != nil {
		t.Fatal(err)
	}
	consensustest.Eventually(t, "another one leads", func() bool {
		s := c.Backend((l + 1) % 3).Status()
		return s.Leader != 0 && s.Leader != consensus.ID(l+1) && s.Term > term
	})
	consensustest.Propose(t, c, "after")
	consensustest.WantRecords(t, c, 2)
	consensustest.Eventually(t, "all stand for election", func() bool {
		all, err := cli.Get(consensustest.Context(t), c.prefix+"/election/", clientv3.WithPrefix())
		return err == nil && len(all.Kvs) == 3
	})
}

// When etcd is over its quota, appends are refused with the reason and barriers still pass. Appends resume once space
// is freed.
func TestNoSpace(t *testing.T) {
	on := own(t, "--quota-backend-bytes", fmt.Sprint(4<<20))
	c := newCluster(t, on, 2, 1000)
	consensustest.Propose(t, c, "before")
	cli := client(t, on)
	ctx := consensustest.Context(t)
	for i := 0; ; i++ {
		_, err := cli.Put(ctx, fmt.Sprintf("filler/%04d", i), strings.Repeat("x", 1<<20))
		if errors.Is(err, rpctypes.ErrNoSpace) {
			break
		}
		if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
	var refusal error
	consensustest.Eventually(t, "the log is refused", func() bool {
		_, _, refusal = c.Backend(consensustest.Leader(t, c)).Propose(ctx, []byte("refused"))
		return errors.Is(refusal, consensus.ErrRefused)
	})
	if !strings.Contains(refusal.Error(), "space") {
		t.Errorf("the refusal does not tell the reason: %v", refusal)
	}
	wantTrouble(t, c, "NOSPACE")
	consensustest.Eventually(t, "the unprivileged status has the alarm", func() bool {
		status, err := etcd.UnprivilegedStatus(c.hosts[0].backend, ctx, on.Endpoints[0])
		return err == nil && status.Leader != 0 && strings.Contains(fmt.Sprint(status.Errors), "NOSPACE")
	})
	if _, err := c.Backend(consensustest.Leader(t, c)).LeaderBarrier(ctx); err != nil {
		t.Errorf("barrier without space: %v", err)
	}
	resp, err := cli.Delete(ctx, "filler/", clientv3.WithPrefix())
	if err == nil {
		_, err = cli.Compact(ctx, resp.Header.Revision, clientv3.WithCompactPhysical())
	}
	for _, e := range on.Endpoints {
		if err == nil {
			_, err = cli.Defragment(ctx, e)
		}
	}
	if err == nil {
		_, err = cli.AlarmDisarm(ctx, &clientv3.AlarmMember{})
	}
	must.OK(t, err)
	consensustest.Eventually(t, "the log is written again", func() bool {
		_, _, err := c.Backend(consensustest.Leader(t, c)).Propose(ctx, []byte("after"))
		return err == nil
	})
	consensustest.Alike(t, c)
	if n := c.Machine(0).Count("refused"); n != 0 || c.Machine(0).Count("before") != 1 ||
		c.Machine(0).Count("after") != 1 {
		t.Errorf("applied were %v", c.Machine(0).Records())
	}
	wantTrouble(t, c, "")
}

// After a suspend or a clock jump, a controller does not consider itself the leader until it has renewed its lease.
func TestClockJump(t *testing.T) {
	c := newCluster(t, sharedEtcd(t), 2, 1000)
	consensustest.Propose(t, c, "before")
	l := consensustest.Leader(t, c)
	c.hosts[l].clock.ahead.Add(int64(time.Hour))
	// The clock alone must end its leadership.
	if c.Backend(l).Status().IsLeader() {
		t.Error("it leads by a lease that is an hour old")
	}
	if _, _, err := c.Backend(l).Propose(consensustest.Context(t), []byte("early")); err != nil &&
		!errors.Is(err, consensus.ErrNotLeader) {
		t.Errorf("propose after the jump: %v", err)
	}
	consensustest.Propose(t, c, "after")
	consensustest.Alike(t, c)
	for _, command := range []string{"before", "after"} {
		if n := c.Machine(0).Count(command); n != 1 {
			t.Errorf("%q was applied %d times", command, n)
		}
	}
}

// With TLS and authentication, access to the prefix is sufficient, and a wrong password gives a clear error.
func TestUserRestrictedToThePrefix(t *testing.T) {
	on, err := harness.StartEtcd(consensustest.Context(t), etcdBinary(t), t.TempDir(), 1, harness.AutoTLS,
		"--bcrypt-cost", "4")
	must.OK(t, err)
	t.Cleanup(func() { _ = on.Stop() })
	pem, err := os.ReadFile(on.Certificates[0])
	must.OK(t, err)
	trust := &tls.Config{RootCAs: x509.NewCertPool()}
	if !trust.RootCAs.AppendCertsFromPEM(pem) {
		t.Fatal("no certificate")
	}
	dial := func(user, password string) *clientv3.Client {
		cli, err := clientv3.New(clientv3.Config{
			Endpoints: on.Endpoints, TLS: trust, Username: user, Password: password, Logger: zap.NewNop(),
		})
		must.OK(t, err)
		t.Cleanup(func() { _ = cli.Close() })
		return cli
	}
	enableAuth(t, dial("", ""))
	c := newClusterWith(t, on, 2, 20, dial("root", "secret"), func(cfg *etcd.Config) {
		cfg.TLS, cfg.User, cfg.Password = trust, "plane", "password"
	})
	consensustest.ProposeMany(t, c, 50)
	l := consensustest.Leader(t, c)
	if err := c.Backend(l).TransferLeadership(consensustest.Context(t), 0); err != nil {
		t.Error(err)
	}
	consensustest.WantRecords(t, c, 50)
	c.Join()
	consensustest.Alike(t, c)
	wantTrouble(t, c, "")
	cfg := c.hosts[0].cfg
	cfg.DataDir, cfg.Password = t.TempDir(), "wrong"
	node, err := etcd.New(cfg, c.log)
	must.OK(t, err)
	defer node.Close()
	if _, err := node.Start(consensustest.Context(t), consensustest.Open(&consensustest.Disk{})); !errors.Is(err,
		etcd.ErrForeign) || !strings.Contains(err.Error(), "rejected user") {
		t.Errorf("a wrong password: %v", err)
	}
}

// A wiped controller rejoins under its name and reloads its state from etcd. The name of a running controller cannot be
// taken.
func TestWipedController(t *testing.T) {
	c := newCluster(t, sharedEtcd(t), 2, 20)
	consensustest.ProposeMany(t, c, 30)
	id := c.Backend(0).Status().Self
	cfg := c.hosts[0].cfg
	cfg.DataDir = t.TempDir()
	node, err := etcd.New(cfg, c.log)
	must.OK(t, err)
	defer node.Close()
	if _, err := node.Start(consensustest.Context(t),
		consensustest.Open(&consensustest.Disk{})); !errors.Is(err, etcd.ErrForeign) ||
		!strings.Contains(err.Error(), "a different name") {
		t.Errorf("a second controller of one name: %v", err)
	}
	must.OK(t, c.hosts[0].backend.Stop())
	c.hosts[0].cfg.DataDir, c.hosts[0].disk = t.TempDir(), &consensustest.Disk{}
	must.OK(t, c.start(0))
	if got := len(consensustest.Alike(t, c)); got != 30 || c.Backend(0).Status().Self != id {
		t.Errorf("%d records and number %d, want 30 and %d", got, c.Backend(0).Status().Self, id)
	}
}
