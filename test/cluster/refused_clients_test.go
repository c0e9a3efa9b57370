package cluster_test

import "testing"

func TestBuiltinRedisThatRefusesWritesIsReported(t *testing.T) {
	t.Parallel()
	e, a, _ := databases(t, "redis", "db")
	e.does("store", "adopt", "db", "--store", "db", "--node", "node-1", "--dir", e.existing(a, "db/0"))
	e.moved("db", 0, "node-1")
	client := a.Redis("db/0")
	defer client.Close()
	e.mentions(client.Text(t.Context(), "config", "set", "maxmemory", 1), "OK")
	full := e.problem("clients_refused", "maxmemory")
	e.mentions(client.Text(t.Context(), "config", "set", "maxmemory", 0), "OK")
	full.resolved()
}
