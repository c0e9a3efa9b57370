package stores

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

const db = "db/0"

// side is one host whose built-in driver a test calls directly, in the role of the agent.
type side struct {
	*Builtin
	t       *testing.T
	ctx     context.Context
	driver  contract.Database
	p       driver.Partition
	account dbhost.Account
}

func newSide(t *testing.T, kind string) *side {
	t.Helper()
	need.Slow(t)
	need.Programs(t, "redis-server", "psql", "rsync")
	ctx, cancel := context.WithTimeout(context.Background(), 8*time.Minute)
	host, err := NewBuiltin(kind, ShortDir(t))
	must.OK(t, err)
	s := &side{
		Builtin: host, t: t, ctx: ctx, p: driver.Partition{Name: db, Directory: filepath.Join(host.Dir, "the data")},
	}
	s.account, err = host.Account()
	must.OK(t, err)
	s.restartDriver()
	t.Cleanup(func() {
		defer cancel()
		if t.Failed() {
			log, _ := exec.Command("tail", "-n", "15", s.path(dbhost.LogFile)).Output()
			t.Logf("server log on %s:\n%s", s.Host, log)
		}
		must.OK(t, host.Stop())
		must.OK(t, s.driver.Close(ctx, s.p))
	})
	return s
}

func eachKind(t *testing.T, test func(t *testing.T, a, b *side)) {
	t.Parallel()
	for _, kind := range []string{"redis", "postgresql"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			a, b := newSide(t, kind), newSide(t, kind)
			must.OK(t, a.driver.Open(a.ctx, a.p, true))
			test(t, a, b)
		})
	}
}

func (s *side) path(name string) string { return filepath.Join(s.p.Directory, name) }

func (s *side) restartDriver() {
	var err error
	s.driver, err = s.NewDriver()
	must.OK(s.t, err)
}

func (s *side) open() {
	s.t.Helper()
	must.OK(s.t, s.driver.Open(s.ctx, s.p, false))
}

func (s *side) run(program string, args ...string) {
	s.t.Helper()
	_, err := s.account.Run(s.ctx, s.Program(program), args...)
	must.OK(s.t, err)
}

func (s *side) until(what string, check func() error) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 3*time.Minute)
	defer cancel()
	must.OK(s.t, harness.Poll(ctx, what, check))
}

func (s *side) server() dbhost.Process {
	s.t.Helper()
	servers, err := s.Servers()
	must.OK(s.t, err)
	return servers[s.p.Directory]
}

func (s *side) crash() {
	s.t.Helper()
	server := s.server()
	must.OK(s.t, harness.Check(server.Alive(), "no server is running"))
	must.OK(s.t, server.Signal(syscall.SIGKILL))
	must.OK(s.t, server.Wait(s.ctx))
	// On some hosts it takes a moment until the orphan is reaped and its PID counts as free.
	s.until("the PID is free", func() error { return harness.Check(syscall.Kill(server.PID, 0) != nil, "it is not") })
}

func (s *side) refusesClients() {
	s.t.Helper()
	var err error
	if s.Kind == "redis" {
		_, err = s.Dial(s.ctx, db)
	} else {
		_, err = s.PostgreSQL(s.ctx, db)
	}
	must.OK(s.t, harness.Check(err != nil, "%s admits clients", s.Host))
}

func (s *side) offer() driver.Offer {
	s.t.Helper()
	offer, err := s.driver.Offer(s.ctx, s.p)
	must.OK(s.t, err)
	return offer
}

// blockers returns both hosts' blockers for a move to s.
func (s *side) blockers(offer driver.Offer) string {
	s.t.Helper()
	plan, err := s.driver.Preflight(s.ctx, s.p, offer)
	must.OK(s.t, err)
	return strings.Join(append(offer.Blockers, plan.Blockers...), "\n")
}

func (s *side) upstream() driver.Upstream {
	s.t.Helper()
	source := s.driver
	spec, err := source.StartReplication(s.ctx, s.p)
	must.OK(s.t, err)
	return driver.Upstream{Spec: spec, Dial: func(ctx context.Context) (net.Conn, error) {
		return source.DialSource(ctx, s.p)
	}}
}

// follow makes s a standby of source that has caught up.
func (s *side) follow(source *side) driver.Upstream {
	s.t.Helper()
	offer := source.offer()
	if blockers := s.blockers(offer); blockers != "" || !offer.Warm {
		s.t.Fatalf("no warm move: %s%s", offer.Reason, blockers)
	}
	from := source.upstream()
	position, err := source.driver.Position(s.ctx, source.p)
	must.OK(s.t, err)
	s.until("the standby has caught up", func() error {
		status, err := s.driver.Standby(s.ctx, s.p, from)
		must.OK(s.t, err)
		must.OK(s.t, harness.Check(status.Lost == "", "%s", status.Lost))
		return harness.Check(status.Ready && status.Position >= position, "%+v", status)
	})
	return from
}

func (s *side) cutover() driver.Final {
	s.t.Helper()
	must.OK(s.t, s.driver.PrepareCutover(s.ctx, s.p))
	final, err := s.driver.Cutover(s.ctx, s.p)
	must.OK(s.t, err)
	return final
}

// takeOver completes the warm move that follow began.
func (s *side) takeOver(source *side) {
	s.t.Helper()
	equal(s.t, "the audit's differences", s.takeOverAndAudit(source), "[]")
}

// takeOverAndAudit is takeOver, and returns the differences that the audit finds.
func (s *side) takeOverAndAudit(source *side) string {
	s.t.Helper()
	final := source.cutover()
	equal(s.t, "fallback", final.Fallback, "")
	must.OK(s.t, s.driver.Prove(s.ctx, s.p, final))
	start := time.Now()
	inventory, err := s.driver.Inventory(s.ctx, s.p)
	must.OK(s.t, err)
	s.t.Logf("an inventory of %d bytes took %s", len(inventory), time.Since(start))
	s.open()
	must.OK(s.t, source.driver.Close(s.ctx, source.p))
	must.OK(s.t, source.driver.StopReplication(s.ctx, source.p))
	differences, err := source.driver.Audit(s.ctx, source.p, inventory)
	must.OK(s.t, err)
	return fmt.Sprint(differences)
}

// copyFrom performs a file move.
func (s *side) copyFrom(source *side) {
	s.t.Helper()
	_, err := source.driver.Freeze(s.ctx, source.p)
	must.OK(s.t, err)
	files, err := source.driver.Files(s.ctx, source.p, 0)
	must.OK(s.t, err)
	// Without --checksum, rsync skips a file of unchanged size that was rewritten within the same second.
	args := []string{"-a", "--checksum", "--delete", "--delete-excluded", source.p.Directory + "/", s.p.Directory}
	for _, pattern := range files.Omitted {
		if strings.Contains(pattern, "/]") { // rsync's form of dbhost.AtTop
			pattern = "/" + strings.Replace(pattern, "/]", "]", 1)
		}
		args = append(args, "--exclude", pattern)
	}
	_, err = dbhost.Self().Run(s.ctx, "rsync", args...)
	must.OK(s.t, err)
	_, err = s.driver.Check(s.ctx, s.p)
	must.OK(s.t, err)
	s.refusesClients()
	s.open()
}

// writeTo starts clients on all hosts. The returned function stops them and verifies every acknowledged write.
func writeTo(t *testing.T, hosts ...*side) (load *Load, verify func()) {
	t.Helper()
	ctx := hosts[0].ctx
	writing, stop := context.WithCancel(ctx)
	load = NewLoad(5*time.Millisecond, db)
	for _, host := range hosts {
		load.Add(writing, host.Builtin)
	}
	t.Cleanup(stop)
	must.OK(t, load.More(ctx, 10))
	return load, func() {
		t.Helper()
		must.OK(t, load.More(ctx, 10))
		stop()
		load.Wait()
		lost, err := load.Lost(ctx)
		must.OK(t, err)
		equal(t, "lost writes", len(lost), 0)
		equal(t, "owners at once", load.OwnersAtOnce(), 1)
		t.Log("pauses:", load.Pauses())
	}
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Fatalf("%q does not contain %q", text, part)
		}
	}
}
