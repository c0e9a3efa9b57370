package cluster_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/stores"
)

const (
	pebbleShards = 12
	// rowsBeforeImport is the number of rows that each shard has before the cluster exists.
	rowsBeforeImport = 20
)

// rowKey returns the key of a shard's nth row. Keys differ between shards, so that swapped shards fail the ledger.
func rowKey(shard uint32, n int64) int { return int(n)*pebbleShards + int(shard) }

// createPebbleShard writes a shard with Pebble alone. Half of the rows are in a table, and half only in the log.
func createPebbleShard(t *testing.T, dir string, shard uint32) {
	t.Helper()
	db := must.Get(pebble.Open(dir, &pebble.Options{}))
	for n := range int64(rowsBeforeImport) {
		if n == rowsBeforeImport/2 {
			must.OK(t, db.Flush())
		}
		must.OK(t, db.Set([]byte(strconv.Itoa(rowKey(shard, n))), []byte("old"), pebble.NoSync))
	}
	must.OK(t, db.Close())
}

// shardWriter is a client of the topic "users" that finds the shards only through the resolver.
type shardWriter struct {
	e     *env
	plane *client.Client
	// rows is the ledger. Each shard's rows are written in order, so all rows below the count are acknowledged.
	rows [pebbleShards]atomic.Int64
	stop func()
}

// writeToShards starts a shardWriter that has a token and no certificate.
func (e *env) writeToShards(token string) *shardWriter {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must.Get(os.ReadFile(filepath.Join(e.cluster.TLSDir("admin"), "ca.pem"))))
	plane := must.Get(client.New(client.Options{
		Controllers: e.cluster.ControllerAddresses(), TLS: &tls.Config{RootCAs: roots}, Token: token,
	}))
	ctx, cancel := context.WithCancel(e.ctx)
	var writers sync.WaitGroup
	w := &shardWriter{e: e, plane: plane, stop: func() { cancel(); writers.Wait() }}
	e.Cleanup(func() { w.stop(); plane.Close() })
	for index := range uint32(pebbleShards) {
		rows := &w.rows[index]
		rows.Store(rowsBeforeImport)
		writers.Go(func() {
			for backoff.Sleep(ctx, 30*time.Millisecond) {
				shard, err := w.resolve(ctx, index)
				if err != nil && ctx.Err() == nil {
					e.Errorf("resolve shard %d: %v", index, err)
				}
				if err == nil && shard.Write(ctx, rowKey(index, rows.Load())) == nil {
					rows.Add(1)
				}
			}
		})
	}
	return w
}

func (w *shardWriter) resolve(ctx context.Context, index uint32) (stores.Shard, error) {
	address, err := w.plane.Resolve(ctx, "users", index)
	return stores.Shard{Address: address, Partition: fmt.Sprint("users/", index)}, err
}

// more waits until every shard has acknowledged further writes.
func (w *shardWriter) more() {
	w.e.Helper()
	var before [pebbleShards]int64
	for i := range before {
		before[i] = w.rows[i].Load()
	}
	for i := range before {
		w.e.until(fmt.Sprintf("shard %d accepts writes", i), func() error {
			if w.e.Failed() {
				return harness.Fatal(errors.New("the client has failed"))
			}
			return harness.Check(w.rows[i].Load() >= before[i]+5, "it has %d rows", w.rows[i].Load())
		})
	}
}

// missing returns the acknowledged rows that a shard lacks, in order.
func (w *shardWriter) missing(index uint32) (rows []int64) {
	w.e.Helper()
	shard, err := w.resolve(w.e.ctx, index)
	w.e.must(err)
	acknowledged := w.rows[index].Load()
	keys, err := shard.Read(w.e.ctx)
	w.e.must(err)
	for n := range acknowledged {
		if !slices.Contains(keys, rowKey(index, n)) {
			rows = append(rows, n)
		}
	}
	return rows
}

// awaitShards waits until the nodes serve equal shares of all shards.
func (e *env) awaitShards(nodes ...string) {
	e.Helper()
	e.until(fmt.Sprint(nodes, " serve equal shares"), func() error {
		assignments, err := e.cluster.API.Assignments(e.ctx, "users")
		served := map[string]int{}
		for _, a := range assignments {
			if a.GetOpened() && a.GetTarget() == "" {
				served[a.GetOwner()]++
			}
		}
		uneven := slices.ContainsFunc(nodes, func(node string) bool { return served[node] != pebbleShards/len(nodes) })
		return errors.Join(err, harness.Check(!uneven, "they serve %v", served))
	})
}

// TestExistingPebbleShards imports the shards of two hosts into a secured cluster, adds a host, wipes an old host and
// restores one shard. A client writes throughout, and may lose only that shard's writes since the backup.
func TestExistingPebbleShards(t *testing.T) {
	t.Parallel()
	program := buildEngines(t)
	disks, services := map[string]string{}, map[string]*stores.Engine{}
	for _, node := range []string{"old-1", "old-2", "new"} {
		disks[node] = t.TempDir()
		services[node] = startEngine(t, program, "pebble")
	}
	var list strings.Builder
	for index := range uint32(pebbleShards) {
		node := fmt.Sprint("old-", 1+index%2)
		dir := filepath.Join(disks[node], fmt.Sprint("shard-", index))
		createPebbleShard(t, dir, index)
		fmt.Fprintln(&list, index, node, dir)
	}
	listFile := filepath.Join(t.TempDir(), "shards.txt")
	must.OK(t, os.WriteFile(listFile, []byte(list.String()), 0o600))

	e := startWith(t, 1, 0, func(o *harness.Options) {
		o.Secured, o.ControllerArgs = true, slices.Concat(o.ControllerArgs, patient)
	})
	e.does("cluster", "settings", "set", "handoff_ttl=1m")
	token := e.token("app", "--produce", "users")
	leaving := e.host("old-1", "kv", services["old-1"])
	e.host("old-2", "kv", services["old-2"])
	e.does("store", "adopt", "users", "--store", "kv", "--shards", listFile, "--dry-run")
	e.does("store", "adopt", "users", "--store", "kv", "--shards", listFile)
	writer := e.writeToShards(token)
	writer.more()

	e.host("new", "kv", services["new"])
	e.does("topic", "update", "users", "--balance", "on")
	e.awaitShards("old-1", "old-2", "new")
	writer.more()

	e.does("cluster", "decommission", "old-1", "--wait", "--yes", "--timeout", "5m")
	e.must(errors.Join(leaving.Kill(), services["old-1"].Stop()))
	e.must(errors.Join(os.RemoveAll(leaving.DataDir), os.RemoveAll(disks["old-1"])))
	e.awaitShards("old-2", "new")
	writer.more()

	const restored = 4 // came from the wiped host
	owner := e.assignment("users", restored).GetOwner()
	backup := filepath.Join(disks[owner], "backup")
	beforeBackup := writer.rows[restored].Load()
	e.must(must.Get(writer.resolve(e.ctx, restored)).Backup(e.ctx, backup))
	writer.more()
	e.does("store", "replace", fmt.Sprint("users/", restored), "--node", owner, "--dir", backup, "--yes")
	afterRestore := writer.rows[restored].Load()
	writer.more()

	writer.stop()
	for index := range uint32(pebbleShards) {
		lost := writer.missing(index)
		t.Logf("shard %d: acknowledged=%d lost=%d", index, writer.rows[index].Load(), len(lost))
		switch {
		case index != restored:
			if len(lost) > 0 {
				t.Errorf("shard %d has lost the rows %v", index, lost)
			}
		case len(lost) == 0:
			t.Error("the restored shard has the writes that followed its backup")
		case lost[0] < beforeBackup || lost[len(lost)-1] > afterRestore:
			t.Errorf("the restored shard has lost the rows %v, but only %d to %d followed its backup",
				lost, beforeBackup, afterRestore)
		}
	}
	for _, v := range e.owners.Violations() {
		t.Errorf("I1: %s", v)
	}
}
