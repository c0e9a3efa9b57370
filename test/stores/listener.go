package stores

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// Listener is "routes --listen" in front of a partition of a built-in driver. To clients it is one more host, whose
// address never changes.
type Listener struct {
	*Builtin
	Router *harness.Process
}

// StartListener starts the proxy. routerArgs tell it how to reach the cluster. Call Stop even if it fails.
func StartListener(
	ctx context.Context, binary, kind, partition, dir string, routerArgs ...string,
) (l *Listener, err error) {
	l = &Listener{Router: &harness.Process{Name: "router", Binary: binary, LogPath: filepath.Join(dir, "router.log")}}
	if l.Builtin, err = NewBuiltin(kind, dir); err != nil {
		return l, err
	}
	l.Router.Args = slices.Concat([]string{"routes", partition, "--listen", l.Address(partition)}, routerArgs)
	if err := l.Router.Start(); err != nil {
		return l, err
	}
	return l, l.AwaitLog(ctx, "forwarding ")
}

// AwaitLog waits until the proxy has logged a text.
func (l *Listener) AwaitLog(ctx context.Context, text string) error {
	return harness.Poll(ctx, fmt.Sprintf("the proxy logs %q", text), func() error {
		log := l.Router.LogTail(1 << 16)
		return harness.Check(strings.Contains(log, text), "its log: %s", log)
	})
}

// Stop ends the proxy.
func (l *Listener) Stop() error {
	if !l.Router.Running() {
		return nil
	}
	return l.Router.Stop(30 * time.Second)
}

// Pgbench runs pgbench against a partition, and returns its transactions per second, or zero if it reports none.
func (b *Builtin) Pgbench(ctx context.Context, partition string, args ...string) (float64, error) {
	cmd := exec.CommandContext(ctx, b.Program("pgbench"),
		append(args, "postgres://postgres@"+b.Address(partition)+"/postgres?sslmode=disable")...)
	cmd.Env = append(os.Environ(), "PGPASSWORD="+Password)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("pgbench: %w: %s", err, out)
	}
	_, rest, found := strings.Cut(string(out), "tps = ")
	if !found {
		return 0, nil
	}
	rate, _, _ := strings.Cut(rest, " ")
	return strconv.ParseFloat(rate, 64)
}
