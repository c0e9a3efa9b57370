package stores

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// Tenants is the example in Python: one service for all partitions, each of which is a SQLite file.
type Tenants struct {
	service *harness.Process
	socket  string
	client  *http.Client
}

// NewTenants starts the service. dir has a short name and is used by this host alone.
func NewTenants(examples Examples, dir string) (Store, error) {
	address := harness.FreeAddress()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	t := &Tenants{socket: filepath.Join(dir, "driver.sock"), client: &http.Client{
		Transport: &http.Transport{MaxIdleConnsPerHost: 1000},
	}}
	t.service = &harness.Process{Name: "tenants.py", Address: address, Binary: "python3",
		LogPath: filepath.Join(dir, "log"),
		Args:    []string{filepath.Join(string(examples), "tenants.py"), "--listen", address, "--driver", t.socket}}
	return t, t.Start()
}

// Start starts the service again, after Stop.
func (t *Tenants) Start() error {
	if err := os.Remove(t.socket); err != nil && !os.IsNotExist(err) {
		return err
	}
	if err := t.service.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return harness.Poll(ctx, "tenants.py starts", func() error {
		c, err := dial(ctx, t.socket)
		if err != nil {
			return fmt.Errorf("%w: %s", err, t.service.LogTail(2000))
		}
		return c.Close()
	})
}

// Stop implements Store. It uses SIGKILL, because acknowledged writes are already durable.
func (t *Tenants) Stop() error { return t.service.Kill() }

// Driver implements Store.
func (t *Tenants) Driver() string { return "unix:" + t.socket }

// Dial implements Store.
func (t *Tenants) Dial(_ context.Context, partition string) (Conn, error) {
	return tenant{t, "http://" + t.service.Address + "/" + partition}, nil
}

type tenant struct {
	t   *Tenants
	url string
}

func (c tenant) call(ctx context.Context, method, text string, answer any) error {
	req, err := http.NewRequestWithContext(ctx, method, c.url, strings.NewReader(text))
	if err != nil {
		return err
	}
	res, err := c.t.client.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		return err
	}
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("%w: %s: %s", ErrRefused, res.Status, body)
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
	cmd := exec.CommandContext(ctx, "python3", "-c", script, filepath.Join(dir, "notes.db"), strconv.Itoa(mib))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("fill %s: %w: %s", dir, err, out)
	}
	return nil
}
