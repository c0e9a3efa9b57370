package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// valueDriver is one start of an external driver whose shards hold one value each. As the contract allows, the driver
// knows a shard only by its name, and Open serves what Check has loaded.
type valueDriver struct {
	host           *valueHost
	started        string
	loaded, served sync.Map // from a shard's name to its value
}

func (d *valueDriver) Describe(context.Context) (driver.Description, error) {
	return driver.Description{Version: "1", Started: d.started}, nil
}

func (d *valueDriver) load(p driver.Partition) (any, error) {
	text, err := os.ReadFile(filepath.Join(p.Directory, "value"))
	if err != nil {
		return nil, err
	}
	value, _ := d.loaded.LoadOrStore(p.Name, string(text))
	return value, harness.Check(value != "corrupt", "the value is corrupt")
}

func (d *valueDriver) Open(_ context.Context, p driver.Partition, fresh bool) error {
	if fresh {
		if err := writeValue(p.Directory, "initial"); err != nil {
			return err
		}
	}
	value, err := d.load(p)
	if err == nil {
		d.served.Store(p.Name, value)
	}
	return err
}

func (d *valueDriver) Freeze(_ context.Context, p driver.Partition) (uint64, error) {
	d.served.Delete(p.Name)
	return 0, nil
}

func (d *valueDriver) Close(_ context.Context, p driver.Partition) error {
	if _, served := d.served.LoadAndDelete(p.Name); served {
		d.host.interruptions.Add(1)
	}
	d.loaded.Delete(p.Name)
	return harness.Check(!d.host.refuses.Load(), "the engine is busy")
}

func (d *valueDriver) Check(ctx context.Context, p driver.Partition) (uint64, error) {
	if _, served := d.served.Load(p.Name); served {
		d.host.e.Errorf("%s is checked while it is served", p.Name)
	}
	_, err := d.load(p)
	if resume := d.host.nextCheck.Swap(nil); resume != nil {
		select {
		case <-*resume:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return 0, errors.Join(err, harness.Check(!d.host.refuses.Load(), "the engine is busy"))
}

func (*valueDriver) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{}, nil
}

func writeValue(dir, value string) error {
	return errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "value"), []byte(value), 0o600))
}

// valueHost is an agent whose store "mine" has a valueDriver.
type valueHost struct {
	e      *env
	agent  *harness.Process
	socket string
	server *http.Server
	driver *valueDriver

	interruptions atomic.Int32                  // how often a served shard was closed
	refuses       atomic.Bool                   // Check and Close fail
	nextCheck     atomic.Pointer[chan struct{}] // the next Check waits until the channel is closed
}

func (e *env) valueHost(name string) *valueHost {
	e.Helper()
	h := &valueHost{e: e, socket: filepath.Join(stores.ShortDir(e), "driver")}
	h.startDriver()
	e.Cleanup(func() { e.must(h.server.Close()) })
	var err error
	h.agent, err = e.cluster.AddAgent(e.ctx, name, "--stores", "mine=unix:"+h.socket)
	e.must(err)
	h.awaitStore()
	return h
}

func (h *valueHost) awaitStore() {
	h.e.until("the agent has the store", func() error {
		return harness.Check(len(h.e.members()[h.agent.Name].GetNode().GetStores()) == 1, "it has none")
	})
}

func (h *valueHost) startDriver() {
	listener, err := net.Listen("unix", h.socket)
	h.e.must(err)
	h.driver = &valueDriver{host: h, started: time.Now().String()}
	h.server = &http.Server{Handler: driver.Handler(h.driver)}
	go h.server.Serve(listener)
}

// backup returns a new directory with a shard that holds value.
func (h *valueHost) backup(value string) string {
	dir := filepath.Join(h.e.TempDir(), "backup")
	h.e.must(writeValue(dir, value))
	return dir
}

// replace returns the command that restores tenants/1 on the host.
func (h *valueHost) replace(dir string, flags ...string) []string {
	return append([]string{"store", "replace", "tenants/1", "--node", h.agent.Name, "--dir", dir}, flags...)
}

// serves waits until the host serves tenants/1 with the value, and the routes say so.
func (h *valueHost) serves(want string) {
	h.e.Helper()
	h.e.until(fmt.Sprintf("%s serves %q", h.agent.Name, want), func() error {
		got, _ := h.driver.served.Load("tenants/1")
		a := h.e.assignment("tenants", 1)
		return harness.Check(got == want && a.GetOpened() && a.GetOwner() == h.agent.Name, "got %v with %v", got, a)
	})
}

// beginRestore starts a restore of tenants/1, and returns once the driver hangs in Check.
func (h *valueHost) beginRestore(dir string) (cli *harness.Process, resumeCheck func()) {
	e, resume := h.e, make(chan struct{})
	e.Helper()
	h.nextCheck.Store(&resume)
	cli = &harness.Process{
		Name: "cli", Binary: binaries.release, LogPath: filepath.Join(e.TempDir(), "log"),
		Args: h.replace(dir, "--yes", "--addr", e.cluster.Controllers[0].Address),
	}
	e.must(cli.Start())
	resumeCheck = sync.OnceFunc(func() { close(resume) })
	e.Cleanup(func() {
		resumeCheck()
		_ = cli.Kill() // it has usually exited
	})
	e.until("the check has begun", func() error {
		return harness.Check(h.nextCheck.Load() == nil, "the command says: %s", cli.LogTail(2000))
	})
	if e.assignment("tenants", 1).GetOpened() {
		e.Error("the routes show the closed shard as open")
	}
	return cli, resumeCheck
}
