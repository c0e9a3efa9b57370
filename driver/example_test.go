package driver_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
)

// journal is a complete store with its driver. Each partition is one append-only file.
type journal struct {
	started string

	// mu is shared by writes and driver calls, so Freeze waits for the write in progress.
	mu   sync.Mutex
	open map[string]*os.File
}

// Append is the store's own API.
func (j *journal) Append(partition, line string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	f := j.open[partition]
	if f == nil {
		return errors.New("not served here; try again")
	}
	_, err := fmt.Fprintln(f, line)
	return errors.Join(err, f.Sync())
}

func (j *journal) Describe(context.Context) (driver.Description, error) {
	return driver.Description{Version: "1", Started: j.started}, nil
}

func (j *journal) Open(_ context.Context, p driver.Partition, fresh bool) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.open[p.Name] != nil {
		return nil
	}
	flags := os.O_WRONLY | os.O_APPEND
	if fresh { // otherwise a missing file means a lost disk
		flags |= os.O_CREATE
		if err := os.MkdirAll(p.Directory, 0o700); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(filepath.Join(p.Directory, "journal"), flags, 0o600)
	j.open[p.Name] = f
	return err
}

// Freeze rejects writes like Close. A store may instead hold them until the next Open or Close.
func (j *journal) Freeze(ctx context.Context, p driver.Partition) (uint64, error) {
	return 0, j.Close(ctx, p)
}

func (j *journal) Close(_ context.Context, p driver.Partition) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	f := j.open[p.Name]
	if f == nil {
		return nil
	}
	delete(j.open, p.Name)
	return f.Close()
}

func (j *journal) Check(_ context.Context, p driver.Partition) (uint64, error) {
	_, err := os.Stat(filepath.Join(p.Directory, "journal"))
	return 0, err
}

func (j *journal) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{Appended: []string{"journal"}}, nil
}

// Example serves a driver and makes the calls of a move that is cancelled during its freeze.
func Example() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	dir, err := os.MkdirTemp("", "journal")
	check(err)
	defer os.RemoveAll(dir)

	// In production, serve the handler on a unix socket and list that in agent.stores.
	store := &journal{started: time.Now().String(), open: map[string]*os.File{}}
	server := httptest.NewServer(driver.Handler(store))
	defer server.Close()

	// The rest is what the agent does.
	agent, err := driver.Dial(server.Listener.Addr().String(), 0)
	check(err)
	defer agent.Shutdown()
	ctx := context.Background()
	p := driver.Partition{Name: "audit/0", Directory: dir}

	check(agent.Open(ctx, p, true))
	fmt.Println("open:", store.Append(p.Name, "first"))
	_, err = agent.Freeze(ctx, p)
	check(err)
	fmt.Println("frozen:", store.Append(p.Name, "second"))
	check(agent.Open(ctx, p, false))
	fmt.Println("reopened:", store.Append(p.Name, "second"))
	check(agent.Close(ctx, p))

	// Output:
	// open: <nil>
	// frozen: not served here; try again
	// reopened: <nil>
}
