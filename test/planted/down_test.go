package planted

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// downScenario is a database that has crashed and cannot start because its port is taken, so its files move.
type downScenario struct {
	*warmScenario
	// beforeCrash writes the last rows. afterCrash, if set, rearranges the files.
	beforeCrash func(conn session, dir string)
	afterCrash  func(dir string)
	port        net.Listener
}

// downPostgreSQL has rows that exist only in later segments of a WAL outside the data directory.
func downPostgreSQL(r *run) scenario {
	s := &downScenario{warmScenario: newWarmScenario(r, postgreSQL{})}
	s.beforeCrash = func(conn session, _ string) {
		for range 3 {
			must(r.T, conn.(postgresSession).exec(r.ctx, "select pg_switch_wal()"))
			must(r.T, s.write(source, conn, batchRows))
		}
	}
	s.afterCrash = func(dir string) {
		inside, outside := filepath.Join(dir, "pg_wal"), filepath.Join(s.hosts[source].Dir, "wal")
		must(r.T, errors.Join(os.Rename(inside, outside), os.Symlink(outside, inside)))
	}
	return struct{ scenario }{s}
}

// downRedis has its data only in a snapshot.
func downRedis(r *run) scenario {
	s := &downScenario{warmScenario: newWarmScenario(r, redis{snapshots: true})}
	s.beforeCrash = func(conn session, dir string) {
		for _, command := range [][]any{{"config", "set", "appendonly", "no", "save", "3600 1"}, {"save"}} {
			_, err := conn.(redisSession).client.Do(r.ctx, command...)
			must(r.T, err)
		}
		r.until("the driver has recorded the settings", func() error {
			state, err := os.ReadFile(filepath.Join(dir, dbhost.StateFile))
			return errors.Join(err, harness.Check(strings.Contains(string(state), `"appendonly": "no"`), "it has not"))
		})
	}
	return struct{ scenario }{s}
}

func (s *downScenario) move() {
	s.stopWriter = func() {}
	host, dir, conn := s.hosts[source], s.oldCopy(), s.connect(source)
	s.beforeCrash(conn, dir)
	conn.close()
	must(s.T, s.from.Kill())
	servers, err := host.Servers()
	must(s.T, errors.Join(err, servers[dir].Signal(syscall.SIGKILL), servers[dir].Wait(s.ctx), host.Stop()))
	if s.afterCrash != nil {
		s.afterCrash(dir)
	}
	s.until("the port is free", func() (err error) {
		s.port, err = net.Listen("tcp", host.Address(partition))
		return err
	})
	s.Cleanup(func() { _ = s.port.Close() }) // checkOldCopy may have closed it
	must(s.T, s.cluster.StartAgain(s.ctx, s.from))
	s.until("the start fails", func() error {
		out, _ := s.cluster.CLI(s.ctx, "cluster", "status") // it exits with an error while the service is down
		return harness.Check(strings.Contains(out, "already in use"), "%s", out)
	})
	s.cli("cluster", "move", "start", partition, "--to", s.to.Name)
	s.until("the destination serves the partition", func() error {
		a := s.assignment()
		return harness.Check(a.GetOwner() == destination && a.GetOpened(), "%v", a)
	})
}

func (s *downScenario) checkOldCopy(dir string) error {
	must(s.T, s.port.Close())
	return s.warmScenario.checkOldCopy(dir)
}
