// Package keeper installs the proxy of "routes --keep-address" as a systemd unit, and finds the firewall rules that
// the proxy's clients would bypass. The CLI chooses the configuration, and package router is the proxy itself.
package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
)

// startWait is how long a new unit may take to receive the routes.
const startWait = 30 * time.Second

// Proxy identifies the proxy of one partition on this host. Start and Uninstall need root.
type Proxy struct {
	Topic string
	Index uint32
}

// Partition returns TOPIC/INDEX.
func (p Proxy) Partition() string { return cluster.FormatPartition(p.Topic, p.Index) }

// Unit returns the name of the proxy's unit.
func (p Proxy) Unit() string { return kept.Name(p.Topic, p.Index) + ".service" }

// UnitPath returns the path of the unit's file.
func (p Proxy) UnitPath() string { return filepath.Join(hostcmd.UnitDir, p.Unit()) }

// Installed reports whether the unit's file exists.
func (p Proxy) Installed() bool {
	_, err := os.Stat(p.UnitPath())
	return err == nil
}

// IsCurrent reports whether the proxy is enabled, and has started since its unit was written. An interrupted command
// may have replaced only the file.
func (p Proxy) IsCurrent(ctx context.Context, running kept.Status) bool {
	file, err := os.Stat(p.UnitPath())
	return err == nil && running.Since.After(file.ModTime()) && systemctl(ctx, "is-active", p.Unit()) == nil &&
		systemctl(ctx, "is-enabled", p.Unit()) == nil
}

// Start installs the unit, and waits until its process has published a status that is ready.
func (p Proxy) Start(ctx context.Context, unit string, ready func(kept.Status) bool) error {
	if err := atomicfile.Replace(p.UnitPath(), []byte(unit), 0o644); err != nil {
		return err
	}
	began := time.Now()
	for _, verb := range []string{"enable", "restart"} { // enable also reloads the units
		if err := systemctl(ctx, verb, p.Unit()); err != nil {
			return err
		}
	}
	if err := atomicfile.SyncDir(filepath.Join(hostcmd.UnitDir, "multi-user.target.wants")); err != nil {
		return err
	}
	for {
		s, err := kept.Read(kept.RunDir, p.Topic, p.Index)
		if err == nil && s.Since.After(began) && ready(s) {
			return nil
		}
		if time.Since(began) > startWait || !backoff.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("it did not start, or did not receive the routes; see: %s",
				cmdline.New("journalctl", "-u", p.Unit()))
		}
	}
}

// Uninstall deletes the unit last, so that an interrupted removal can be repeated.
func (p Proxy) Uninstall(ctx context.Context) error {
	if err := systemctl(ctx, "disable", "--now", p.Unit()); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(kept.StateDir, kept.Name(p.Topic, p.Index))); err != nil {
		return err
	}
	if err := os.Remove(p.UnitPath()); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(hostcmd.UnitDir), systemctl(ctx, "daemon-reload"))
}

func systemctl(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
