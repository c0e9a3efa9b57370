package postgresql

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// exhaustedLimits lists the connection limits that a new client would exceed. None of them applies to the driver, which
// is a superuser. A database with a limit of zero is closed on purpose.
const exhaustedLimits = `
	with clients as (select datid from pg_stat_activity
		where backend_type = 'client backend' and pid <> pg_backend_pid())
	select format('all %s connections for ordinary roles are in use: close some, or raise max_connections', slots)
	from (select current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
		- coalesce(current_setting('reserved_connections', true)::int, 0)) free(slots)
	where (select count(*) from clients) >= slots
	union all (select format('database %I has reached its limit of %s connections: close some, or raise its '
		'CONNECTION LIMIT', datname, datconnlimit)
	from pg_database d where datconnlimit > 0 and (select count(*) from clients where datid = d.oid) >= datconnlimit
	order by 1 limit 3)`

// refusalWatch tracks why a server would refuse new clients. Only probes may access the fields other than result.
type refusalWatch struct {
	result dbhost.Refusal
	// unbound are the configured addresses that process could not bind when it started.
	process dbhost.Process
	unbound []string
}

// watchRefusals updates the result of Extras.Refusal. The caller holds the instance's lock.
func (s *server) watchRefusals(ctx context.Context) error {
	reasons, err := column(ctx, s.conn, exhaustedLimits)
	if err != nil {
		return fmt.Errorf("count the server's connections: %w", err)
	}
	w := &s.memory.refusals
	if w.process != s.process {
		w.process = s.process
		w.unbound = s.process.Unbound(splitList(s.Settings["listen_addresses"]), s.number("port"))
	}
	for _, address := range w.unbound {
		if dbhost.CheckPort(address, 0) == nil {
			reasons = append(reasons, "it does not listen on "+address+", which was unavailable when it started: "+
				"restart it")
		}
	}
	if len(reasons) > 0 {
		err = errors.New(strings.Join(reasons, "; "))
	}
	w.result.Observe(time.Now(), err)
	return nil
}

// refusal implements contract.Extras.Refusal.
func (d *Driver) refusal(dir string) error { return d.instances.Get(dir).refusals.result.Lasting() }
