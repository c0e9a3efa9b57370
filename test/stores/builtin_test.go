package stores

import (
	"fmt"
	"net"
	"os"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestBuiltinProvenStandbySurvivesCrashes(t *testing.T) {
	eachKind(t, func(t *testing.T, a, b *side) {
		load, verify := writeTo(t, a, b)
		from := b.follow(a)
		b.refusesClients()
		contains(t, fmt.Sprint(b.driver.Open(b.ctx, b.p, false)), "never proven")

		final := a.cutover()
		a.refusesClients()
		foreign := driver.Final{Position: final.Position, History: "other", Spec: final.Spec}
		contains(t, fmt.Sprint(b.driver.Prove(b.ctx, b.p, foreign)), "the source other")
		must.OK(t, b.driver.Prove(b.ctx, b.p, final))
		must.OK(t, b.driver.Prove(b.ctx, b.p, final))
		b.refusesClients()
		status, err := b.driver.Standby(b.ctx, b.p, from)
		must.OK(t, err)
		contains(t, status.Lost, "detached")

		// The first crash comes before the promotion, the second after it.
		for range 2 {
			b.crash()
			b.restartDriver()
			contains(t, fmt.Sprint(b.driver.Probe(b.ctx, b.p)), "is running")
			b.open()
			must.OK(t, b.driver.Probe(b.ctx, b.p))
			must.OK(t, load.More(b.ctx, 10))
		}

		must.OK(t, a.driver.Close(a.ctx, a.p))
		must.OK(t, os.RemoveAll(a.p.Directory))
		a.follow(b)
		a.takeOver(b)
		verify()
		must.OK(t, a.Leftovers(a.ctx, db))
	})
}

func TestBuiltinCancelledMoveLeavesNothingBehind(t *testing.T) {
	eachKind(t, func(t *testing.T, a, b *side) {
		_, verify := writeTo(t, a, b)
		taken, err := net.Listen("tcp", b.Address(db))
		must.OK(t, err)
		blockers := b.blockers(a.offer())
		must.OK(t, taken.Close())
		contains(t, blockers, b.Address(db), "already in use")

		// Without its standby, a cutover fails before it has stopped the source.
		server := a.server()
		a.upstream()
		if a.Leftovers(a.ctx, db) == nil {
			t.Fatal("replication has changed nothing on the source")
		}
		_, err = a.driver.Cutover(a.ctx, a.p)
		contains(t, fmt.Sprint(err), "no longer connected")
		a.open()
		must.OK(t, a.driver.StopReplication(a.ctx, a.p))
		a.until("the source is as before", func() error { return a.Leftovers(a.ctx, db) })
		equal(t, "server", a.server(), server)

		// A standby that lacks the last write is refused.
		b.follow(a)
		final := a.cutover()
		final.Position += 1000
		contains(t, fmt.Sprint(b.driver.Prove(b.ctx, b.p, final)), "the standby")
		must.OK(t, b.driver.Close(b.ctx, b.p))
		equal(t, "standby running", b.server().Alive(), false)
		a.restartDriver()
		a.open()
		must.OK(t, a.Leftovers(a.ctx, db))
		verify()
	})
}
