package stores

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// lossySource is a driver whose streams stay open, but deliver nothing once lost is set.
type lossySource struct {
	contract.Database
	lost atomic.Bool
}

func (d *lossySource) DialSource(ctx context.Context, p driver.Partition) (net.Conn, error) {
	conn, err := d.Database.DialSource(ctx, p)
	return lossyStream{conn, &d.lost}, err
}

type lossyStream struct {
	net.Conn
	lost *atomic.Bool
}

func (c lossyStream) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.lost.Load() {
			return n, err
		}
	}
}

// prove proves a standby and returns its inventory.
func (s *side) prove(final driver.Final) []byte {
	s.t.Helper()
	must.OK(s.t, s.driver.Prove(s.ctx, s.p, final))
	inventory, err := s.driver.Inventory(s.ctx, s.p)
	must.OK(s.t, err)
	return inventory
}

func (s *side) audit(inventory []byte) []driver.Difference {
	s.t.Helper()
	differences, err := s.driver.Audit(s.ctx, s.p, inventory)
	must.OK(s.t, err)
	return differences
}

// auditFrozenAndStopped audits before and after Close, and expects the same result.
func (s *side) auditFrozenAndStopped(inventory []byte) string {
	s.t.Helper()
	frozen := fmt.Sprint(s.audit(inventory))
	must.OK(s.t, s.driver.Close(s.ctx, s.p))
	s.restartDriver()
	equal(s.t, "the differences after the stop", fmt.Sprint(s.audit(inventory)), frozen)
	return frozen
}

func (s *side) position() uint64 {
	s.t.Helper()
	position, err := s.driver.Position(s.ctx, s.p)
	must.OK(s.t, err)
	return position
}

// The lost write changes no count of keys.
func TestRedisAuditFindsAWriteAfterTheFinalPosition(t *testing.T) {
	a, b := newPair(t, "redis")
	link := &lossySource{Database: a.driver}
	a.driver = link
	a.redis("set", "balance", 1)
	from := b.follow(a)
	must.OK(t, a.driver.PrepareCutover(a.ctx, a.p))
	status, err := b.driver.Standby(b.ctx, b.p, from)
	must.OK(t, err)
	link.lost.Store(true)
	a.redis("set", "balance", 2)
	final, err := a.driver.Cutover(a.ctx, a.p)
	must.OK(t, err)
	final.Position = status.Position
	contains(t, a.auditFrozenAndStopped(b.prove(final)), "replication offset the source has writes up to")

	// A destination of release 0.5 reports no position.
	older := `{"source": {"db0 keys": 7}, "standby": {"db0 keys": 1}}`
	equal(t, "differences without a position", len(a.audit([]byte(older))), 0)
}

func TestRedisAuditIgnoresThePingsOfAFrozenSource(t *testing.T) {
	a, b := newPair(t, "redis")
	link := &lossySource{Database: a.driver}
	a.driver = link
	a.redis("config", "set", "repl-ping-replica-period", 1)
	from := b.follow(a)
	a.redis("set", "balance", 1)
	final := a.cutover()
	a.until("the standby has the last write", func() error {
		status, err := b.driver.Standby(b.ctx, b.p, from)
		return harness.Check(err == nil && status.Position >= final.Position, "%+v, %v", status, err)
	})
	link.lost.Store(true)
	before := a.position()
	a.until("the source pings", func() error { return harness.Check(a.position() > before, "not yet") })
	equal(t, "differences", a.auditFrozenAndStopped(b.prove(final)), "[]")
}

// The lost write changes the size of no file.
func TestPostgreSQLAuditFindsAWriteAfterTheFinalPosition(t *testing.T) {
	a, b := newPair(t, "postgresql")
	a.sql("create table account as select 1 balance")
	b.follow(a)
	inventory := b.prove(a.cutover())
	equal(t, "differences", len(a.audit(inventory)), 0)

	a.open()
	a.sql("update account set balance = 2")
	contains(t, fmt.Sprint(a.audit(inventory)), "was not shut down cleanly")
	must.OK(t, a.driver.Close(a.ctx, a.p))
	contains(t, fmt.Sprint(a.audit(inventory)), "but the destination had replayed only")
}

func TestPostgreSQLAuditWaivesUnloggedRelationsOnlyByTheTopic(t *testing.T) {
	a, b := newPair(t, "postgresql")
	unlogged := a.driver.Extras().Unlogged
	unlogged.SetUnloggedRule(func(string) bool { return true })
	a.sql("create unlogged table jobs (id serial)", "insert into jobs default values")
	b.follow(a)
	differences := a.audit(b.prove(a.cutover()))
	equal(t, "the differences of a table and a sequence", len(differences), 2)
	for _, d := range differences {
		equal(t, "waived by default", unlogged.Waives(cluster.Topic{}, a.p, d), false)
		equal(t, "waived by consent", unlogged.Waives(cluster.Topic{EmptyUnlogged: true}, a.p, d), true)
	}
	logged := driver.Difference{Item: "global/1262"}
	equal(t, "a logged table is waived", unlogged.Waives(cluster.Topic{EmptyUnlogged: true}, a.p, logged), false)
}
