package postgresql

import (
	"context"
	"fmt"
	"time"
)

// A subscription or a foreign server connects from the new host after a move. The move cannot try that, because a
// standby opens no such connection.

// subscriptionGrace is how long a subscription may have no worker before it counts as stopped. PostgreSQL starts one
// every five seconds.
const subscriptionGrace = 15 * time.Second

// subscriptionWatch remembers since when each enabled subscription has received nothing.
type subscriptionWatch map[string]time.Time

// update records the subscriptions that are idle now, and returns an error if any has been idle for subscriptionGrace.
func (w *subscriptionWatch) update(now time.Time, idle []string) error {
	since := subscriptionWatch{}
	var stopped []string
	for _, name := range idle {
		since[name] = now
		if earlier, ok := (*w)[name]; ok {
			since[name] = earlier
		}
		if now.Sub(since[name]) >= subscriptionGrace {
			stopped = append(stopped, name)
		}
	}
	if *w = since; stopped == nil {
		return nil
	}
	return fmt.Errorf("no changes arrive for subscription %s", some(stopped))
}

// watchSubscriptions updates the result of SubscriptionFailure. The caller holds the instance's lock.
func (s *server) watchSubscriptions(ctx context.Context) error {
	if last := s.memory.subscribed.Load(); last != nil && time.Since(last.at) < checkInterval {
		return nil
	}
	idle, err := column(ctx, s.conn, `
		select format('%I in database %I', subname, datname)
		from pg_subscription s join pg_database d on d.oid = subdbid
		where subenabled and not exists (
			select from pg_stat_subscription where subid = s.oid and pid is not null and received_lsn is not null)
		order by 1`)
	if err != nil {
		return fmt.Errorf("read the state of subscriptions: %w", err)
	}
	s.memory.subscribed.Store(&checkResult{time.Now(), s.memory.subscriptions.update(time.Now(), idle)})
	return nil
}

// SubscriptionFailure returns which subscriptions of the server in dir had stopped at a recent probe, or nil. It does
// no I/O.
func (d *Driver) SubscriptionFailure(dir string) error {
	if last := d.instances.Get(dir).subscribed.Load(); last != nil {
		return last.failure
	}
	return nil
}

// outgoingConnections lists the enabled subscriptions and the foreign servers of the current database, without their
// connection strings, which may hold passwords.
const outgoingConnections = `
	select format('subscription %I in database %I', subname, datname)
	from pg_subscription join pg_database d on d.oid = subdbid where subenabled and datname = current_database()
	union all select format('foreign server %I in database %I', srvname, current_database()) from pg_foreign_server
	order by 1`

// outgoingNotes announces the connections that outgoingConnections has listed.
func outgoingNotes(connections []string) []string {
	if len(connections) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("outgoing connections will come from the new host (%s): allow its address at the "+
		"other end, and copy any password, service or certificate file that they use", some(connections))}
}
