package stores

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strconv"
)

// Tenants is the example in Python: one service for all partitions, each of which is a SQLite file.
type Tenants struct{ *httpService }

// NewTenants starts the service. dir has a short name and is used by this host alone.
func NewTenants(examples Examples, dir string) (Store, error) {
	s, err := startHTTPService("tenants.py", dir, "python3", filepath.Join(string(examples), "tenants.py"))
	return &Tenants{s}, err
}

// Dial implements Store.
func (t *Tenants) Dial(_ context.Context, partition string) (Conn, error) {
	return tenant{"http://" + t.process.Address + "/" + partition}, nil
}

type tenant struct{ url string }

func (c tenant) call(ctx context.Context, method, text string, answer any) error {
	body, err := callHTTP(ctx, method, c.url, text)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, answer)
}

// Write implements Conn.
func (c tenant) Write(ctx context.Context, n int) error {
	return c.call(ctx, http.MethodPost, strconv.Itoa(n), &struct{}{})
}

// Read implements Conn.
func (c tenant) Read(ctx context.Context) ([]int, error) {
	var answer struct{ Notes [][2]any }
	if err := c.call(ctx, http.MethodGet, "", &answer); err != nil {
		return nil, err
	}
	var rows []string
	for _, note := range answer.Notes {
		rows = append(rows, fmt.Sprint(note[1]))
	}
	return numbers(rows)
}

// Close implements Conn.
func (tenant) Close() error { return nil }

// FillTenant adds mib MiB of rows to the database in dir, in a table that clients do not read.
func FillTenant(ctx context.Context, dir string, mib int) error {
	const script = `import sqlite3, sys
db = sqlite3.connect(sys.argv[1], isolation_level=None)
db.execute("pragma synchronous = off")
db.execute("create table ballast (data)")
for _ in range(int(sys.argv[2])):
    db.execute("""with recursive n(i) as (select 1 union all select i + 1 from n where i < 1024)
        insert into ballast select randomblob(1000) from n""")
db.execute("pragma wal_checkpoint(truncate)").fetchall()`
	return runOnTenant(ctx, script, dir, mib)
}

// CheckpointTenant updates some random rows that FillTenant has added, and closes the database with a checkpoint.
func CheckpointTenant(ctx context.Context, dir string, rows int) error {
	const script = `import random, sqlite3, sys
db = sqlite3.connect(sys.argv[1])
last = db.execute("select max(rowid) from ballast").fetchall()[0][0]
for row in random.Random(1).sample(range(1, last + 1), int(sys.argv[2])):
    db.execute("update ballast set data = randomblob(1000) where rowid = ?", (row,))
db.commit()
db.close()`
	return runOnTenant(ctx, script, dir, rows)
}

func runOnTenant(ctx context.Context, script, dir string, count int) error {
	cmd := exec.CommandContext(ctx, "python3", "-c", script, filepath.Join(dir, "notes.db"), strconv.Itoa(count))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("write to %s: %w: %s", dir, err, out)
	}
	return nil
}
