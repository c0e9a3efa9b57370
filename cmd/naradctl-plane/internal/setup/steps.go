package setup

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// lock begins a script that changes a host. It waits for a script that an interrupted run has left running.
const lock = `exec 9>/run/naradctl-plane-setup.lock
flock -w 120 9 || { echo "another setup is changing this host" >&2; exit 1; }
`

// prelude defines put PATH MODE GROUP TEXT, which replaces a file atomically and durably, and mark NAME, which creates
// a file in pendingDir. printf is built into the shell, so TEXT appears in no command line.
var prelude = lock + sh("pending=%s written=%s\n", pendingDir, writtenFile) + `mkdir -p "$pending"
put() {
  mkdir -p "${1%/*}"
  rm -f "$1.new"
  (umask 077; printf %s "$4" >"$1.new")
  chgrp "$3" "$1.new"; chmod "$2" "$1.new"; sync "$1.new"
  mv -f "$1.new" "$1"; sync "${1%/*}"
}
mark() { : >"$pending/$1"; sync "$pending"; }
`

// createUser does what the package's installation script does.
const createUser = `systemd-sysusers naradctl-plane.conf
install -d -o naradplane -g naradplane -m 700 /var/lib/naradctl-plane
`

func (r *run) perform(ctx context.Context, s plan.Step) (err error) {
	var h *host
	if s.Host != nil {
		h = r.hosts[slices.IndexFunc(r.hosts, func(h *host) bool { return h.Host == s.Host })]
	}
	switch s.Action {
	case plan.Install:
		return h.install(ctx, s.Binary)
	case plan.Write:
		return h.write(ctx, s.Files)
	case plan.Certify:
		return r.certify(ctx, h, s.Names)
	case plan.Launch:
		if err = h.start(ctx, s.Daemon); err == nil {
			err = h.unmark(ctx, s.Daemon)
		}
	case plan.AwaitLeader:
		_, err = r.await(ctx, func(*plan.Cluster) error { return nil })
	case plan.Grant, plan.Secure:
		_, err = r.admin(ctx, "access", "grant", adminName, "--role=admin")
		if err == nil && s.Action == plan.Secure {
			_, err = r.admin(ctx, "access", "enforce", "on")
		}
	case plan.SaveContext:
		if err = r.local.save(s.Names); err == nil {
			err = r.local.makeDefault(true)
		}
	case plan.Admit:
		_, err = r.admin(ctx, "access", "admit", h.Name(s.Daemon), "--host="+s.Names[0],
			fmt.Sprintf("--controller=%t", s.Daemon == plan.Controller))
	case plan.Start, plan.Restart:
		return r.restart(ctx, h, s)
	}
	return err
}

// write installs files on the host. Each file's checksum and required restarts are recorded before the file is
// replaced, because the next run needs both after an interruption.
func (h *host) write(ctx context.Context, files []plan.Content) error {
	script := prelude
	for _, f := range files {
		// The operator may have edited the file since the survey.
		script += sh(`[ ! -e %s ] || [ "$(sha256sum <%[1]s)" = %s ] || { echo %[1]s has just changed >&2; exit 1; }
`, f.Path, h.Files[f.Path].Sum+"  -")
		for _, d := range f.Restarts {
			script += sh("mark %s\n", string(d))
		}
		if f.Path == plan.StoresFile {
			script += "[ -d /var/lib/naradctl-plane-stores ] || install -d -m 711 /var/lib/naradctl-plane-stores\n"
		}
		script += sh("echo %s >>\"$written\"; sync \"$written\"\nput %s 644 root %s\n",
			plan.Sum(f.Text)+"  "+f.Path, f.Path, f.Text)
		if f.Path == plan.Controller.ConfigFile() {
			state := h.Daemons[plan.Controller]
			state.Config, _ = parseConfig([]byte(f.Text), plan.Controller) // the plan's own text
			h.Daemons[plan.Controller] = state
		}
	}
	_, err := h.run(ctx, stepTimeout, script, nil)
	return err
}

func (r *run) certify(ctx context.Context, h *host, names []string) error {
	pair, err := r.local.issue(h.Name(plan.Agent), names)
	if err != nil {
		return err
	}
	script := prelude + createUser + "mark certificate\n"
	for _, file := range [][2]string{{pair.KeyFile, plan.KeyFile}, {pair.CertFile, plan.CertificateFile}} {
		text, err := os.ReadFile(file[0])
		if err != nil {
			return err
		}
		script += sh("put %s 640 naradplane %s\n", file[1], string(text))
	}
	_, err = h.run(ctx, stepTimeout, script+`rm "$pending/certificate"`, nil)
	return err
}

// start starts or restarts a daemon, which stays marked as stale until unmark.
func (h *host) start(ctx context.Context, d plan.Daemon) error {
	_, err := h.run(ctx, stepTimeout, prelude+sh("rm -f %s\n", removalFile)+sh(`mark %s
systemctl daemon-reload
systemctl enable -q %s
systemctl reset-failed %[2]s 2>/dev/null || true
systemctl restart %[2]s 2>/dev/null || { echo "it did not start" >&2; exit 1; }`, string(d), d.Unit()), nil)
	if err != nil {
		return h.withLog(ctx, d, err)
	}
	state := h.Daemons[d]
	state.Running = true
	h.Daemons[d] = state
	return nil
}

func (h *host) unmark(ctx context.Context, d plan.Daemon) error {
	_, err := h.run(ctx, stepTimeout, sh("rm -f %s", pendingDir+"/"+string(d)), nil)
	return err
}

// withLog adds the end of a daemon's log to an error.
func (h *host) withLog(ctx context.Context, d plan.Daemon, err error) error {
	text, _ := h.run(ctx, contactTimeout, sh("journalctl -q -o cat -n 8 -u %s", d.Unit()), nil) // best effort
	if strings.TrimSpace(text) == "" {
		return err
	}
	return cmdline.Errorf("%w; journalctl -u %s ends with:\n    | %s", err, d.Unit(), lastLines(text))
}

// restart performs Start and Restart.
func (r *run) restart(ctx context.Context, h *host, s plan.Step) error {
	d, name := s.Daemon, h.Name(s.Daemon)
	before, err := r.await(ctx, func(c *plan.Cluster) error {
		if s.Action == plan.Start {
			return nil
		}
		return r.othersHealthy(c, d, name)
	})
	if err != nil {
		return fmt.Errorf("not attempted, because %w (see: %s)", err, cmdline.Status)
	}
	if err := h.start(ctx, d); err != nil {
		return err
	}
	// The leader's view of a daemon outlasts a quick restart, so the new process has to show that it works.
	old, _ := before.Member(d, name)
	if _, err := r.await(ctx, func(c *plan.Cluster) error {
		if d == plan.Controller {
			if _, err := h.clusterCommand(ctx, "controllers", "list"); err != nil {
				return err
			}
		} else if m, ok := c.Member(d, name); ok && m.Incarnation <= old.Incarnation {
			return fmt.Errorf("the agent %s has not registered", name)
		}
		return healthy(c, d, name)
	}); err != nil {
		return h.withLog(ctx, d, err)
	}
	return h.unmark(ctx, d)
}
