package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// electionPause outlasts an election, so that a quorum that is between leaders does not count as lost.
const electionPause = 3 * time.Second

// restore is a run of Restore. If a run is interrupted before the first new controller leads, the next run starts over,
// and finds the chosen backup in chosenFile. After that point, the next run continues from startedFile.
type restore struct {
	*run
	// file is the backup that the operator has named with path, or nil.
	path    string
	file    *source
	mu      sync.Mutex // guards sources and Out while hosts are asked
	sources []source
	resumed []string
	// answered means that a leader with grants has answered, which may be on a host that is not listed.
	answered bool
}

// fromSetup reports whether the workstation's context proves that its cluster has a grant.
func (r *run) fromSetup() bool {
	return len(r.local.saved.Addr) > 0 && r.local.saved.Cert == r.local.path(adminName+".crt")
}

// Restore replaces controllers that have lost their quorum, with the newest state that the hosts have. backup names a
// file to use instead, or is empty.
func Restore(ctx context.Context, o Options, backup string) error {
	x := &restore{run: &run{Options: o}, path: backup}
	disconnect, err := x.connect(ctx)
	if err != nil {
		return err
	}
	defer disconnect()
	chosen, p, err := x.check(ctx)
	if err != nil {
		return refusal(cmdline.Errorf("%w\nnothing was changed", err))
	}
	if err := x.execute(ctx, chosen, p); err != nil {
		return cmdline.Errorf("%w\nsetup stopped here; fix the cause and repeat the command", err)
	}
	return nil
}

// check surveys the hosts, chooses a backup and plans the restore, without changing anything. chosen is nil if no
// backup was found, but the surviving controllers' data may still provide one.
func (x *restore) check(ctx context.Context) (chosen *source, p plan.Restore, err error) {
	if x.path != "" {
		s, err := readBackup(x.path)
		if err != nil {
			return nil, p, err
		}
		x.file = &s
	}
	if err := x.gather(ctx); err != nil {
		return nil, p, err
	}
	if !slices.ContainsFunc(x.hosts, func(h *host) bool { return h.Trust != plan.NoCA }) {
		return nil, p, errors.New("none of these hosts is in a cluster: list all hosts that remain")
	}
	x.answered = x.input.Cluster != nil && x.input.Cluster.Granted
	x.input.Cluster = nil // whatever answers is judged below
	if err := x.input.Check(); err != nil {
		return nil, p, err
	}
	cmdline.Fprintln(x.Out, "look for a quorum and for backups")
	if err := x.onAll(parallelHosts, func(h *host) error { return x.collect(ctx, h) }); err != nil {
		return nil, p, err
	}
	if chosen, err = x.choose(); err != nil {
		return nil, p, err
	}
	if chosen == nil && len(x.survivors()) == 0 {
		return nil, p, errNoBackup
	}
	if chosen, err = x.checkQuorum(ctx, chosen); err != nil {
		return nil, p, err
	}
	if err := x.probe(ctx); err != nil || chosen == nil {
		return nil, p, err
	}
	p, err = x.plan(chosen)
	return chosen, p, err
}

var errNoBackup = errors.New("these hosts have no backup of the controllers: list all hosts that remain, or pass a " +
	`file of "cluster snapshot save" with --backup`)

// collect gathers a host's backups, and its controller's state if that has a leader.
func (x *restore) collect(ctx context.Context, h *host) error {
	found, err := h.storedBackups(ctx, func(damage error) { x.printf("note: skipped %v", damage) })
	if err != nil {
		return err
	}
	var started string
	if h.Daemons[plan.Controller].Running &&
		(h.hasLeader(ctx) || backoff.Sleep(ctx, electionPause) && h.hasLeader(ctx)) {
		live, err := h.liveState(ctx)
		if err != nil {
			return err
		}
		found = append(found, live)
		// Ignore a file that is over a day old. It is left from a restore that the operator has finished in another
		// way, which this run must not resume.
		script := sh("[ ! -f %s ] || find %[1]s -mtime -1 -exec cat {} +", startedFile)
		if started, err = h.run(ctx, contactTimeout, script, nil); err != nil {
			return err
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.sources = append(x.sources, found...)
	if started != "" {
		x.resumed = strings.Fields(started)
	}
	return ctx.Err()
}

func (x *restore) printf(format string, args ...any) {
	x.mu.Lock()
	defer x.mu.Unlock()
	cmdline.Fprintf(x.Out, format+"\n", args...)
}

func (x *restore) backups() (all []plan.Backup) {
	for _, s := range x.sources {
		all = append(all, s.Backup)
	}
	return all
}

// choose returns the backup that the operator has named, or else the newest one found, or else nil.
func (x *restore) choose() (*source, error) {
	slices.SortStableFunc(x.sources, func(a, b source) int { return strings.Compare(a.Source, b.Source) })
	if x.file != nil {
		own := func(s source) bool { return s.Origin == x.file.Origin }
		if i := slices.IndexFunc(x.sources, func(s source) bool { return s.Granted }); i >= 0 &&
			!slices.ContainsFunc(x.sources, own) {
			return nil, fmt.Errorf("%s belongs to a different cluster than %s", x.path, x.sources[i].Source)
		}
		return x.file, nil
	}
	i, err := plan.Newest(x.backups(), x.fromSetup())
	if i < 0 {
		return nil, err
	}
	return new(x.sources[i]), nil
}

// survivors returns the hosts that have a controller's data or configuration.
func (x *restore) survivors() []*host {
	return slices.DeleteFunc(slices.Clone(x.hosts), func(h *host) bool {
		return !h.Daemons[plan.Controller].HasData && h.Daemons[plan.Controller].Config.Advertise == ""
	})
}

// checkQuorum refuses a restore while the cluster has a leader, and otherwise returns chosen. A leader that an
// interrupted restore started is the exception: checkQuorum returns that leader's state, from which the restore
// resumes.
func (x *restore) checkQuorum(ctx context.Context, chosen *source) (*source, error) {
	for _, s := range x.sources {
		switch {
		case !s.live || chosen == nil || s.Origin != chosen.Origin:
		case len(x.resumed) > 0:
			return &s, x.checkSameFile()
		default:
			return nil, errQuorum
		}
	}
	if x.answered {
		return nil, errQuorum
	}
	x.resumed = nil
	return chosen, x.checkUnlisted(ctx, chosen)
}

var errQuorum = errors.New("the controllers have a quorum, so there is nothing to restore: run setup without " +
	"--restore. If status reports state_rolled_back, stop the controllers first")

// checkSameFile refuses to continue an interrupted restore if the operator now asks for another backup.
func (x *restore) checkSameFile() error {
	same := func(s source) bool {
		return strings.HasSuffix(s.Source, chosenFile) && bytes.Equal(s.data, x.file.data)
	}
	if x.file == nil || slices.ContainsFunc(x.sources, same) {
		return nil
	}
	return fmt.Errorf("an interrupted restore has started the controllers from another backup than %s: omit --backup "+
		"to finish it, or stop those controllers first", x.path)
}

// checkUnlisted refuses while an old controller runs on a host where it cannot be disabled.
func (x *restore) checkUnlisted(ctx context.Context, chosen *source) error {
	var controllers []plan.Member
	if chosen != nil {
		controllers = chosen.Controllers
	} else {
		for _, h := range x.hosts {
			for _, peer := range h.Daemons[plan.Controller].Config.Peers {
				name, address, _ := strings.Cut(peer, "=")
				controllers = append(controllers, plan.Member{Name: name, Address: address})
			}
		}
	}
	for _, m := range controllers {
		// Match by address instead of by name, because an SSH alias may now lead to another machine.
		listed := func(h *host) bool { return h.Daemons[plan.Controller].Config.Advertise == m.Address }
		if slices.ContainsFunc(x.hosts, listed) {
			continue
		}
		name, port, _ := net.SplitHostPort(m.Address)
		if err := x.onAll(parallelHosts, func(h *host) error {
			text, err := h.run(ctx, time.Minute, sh("ports=%s\nset -- %s\n", port, name)+probeScript, nil)
			if err == nil && strings.HasSuffix(strings.TrimSpace(text), " "+port) {
				err = fmt.Errorf("the old controller %s still answers at %s: list its host too, or switch it off",
					m.Name, m.Address)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

func (x *restore) plan(chosen *source) (plan.Restore, error) {
	return plan.MakeRestore(&x.input, plan.RestoreInput{Backup: chosen.Backup, Others: x.backups(), Resumed: x.resumed})
}

// step announces a step, and performs it unless this is a dry run.
func (x *restore) step(description string, do func() error) error {
	if x.printf("%s", description); x.DryRun {
		return nil
	}
	if err := do(); err != nil {
		return fmt.Errorf("%s: %w", description, err)
	}
	return nil
}

func (x *restore) steps(ctx context.Context, steps []plan.Step) error {
	for _, s := range steps {
		if err := x.step(s.String(), func() error { return x.perform(ctx, s) }); err != nil {
			return err
		}
	}
	return nil
}

func (x *restore) execute(ctx context.Context, chosen *source, p plan.Restore) (err error) {
	if len(x.resumed) > 0 {
		x.printf("continue the interrupted restore")
	} else if err := x.retireSurvivors(ctx); err != nil {
		return err
	} else if chosen, err = x.choose(); err != nil {
		return err
	}
	switch {
	case chosen == nil && x.DryRun:
		x.printf("note: further steps depend on the controllers' state\ndry run: nothing was changed")
		return nil
	case chosen == nil:
		return errNoBackup
	case len(x.resumed) == 0:
		// A survivor's state may name other controllers than the backups did.
		if err := x.checkUnlisted(ctx, chosen); err != nil {
			return err
		}
		if p, err = x.plan(chosen); err != nil {
			return err
		}
	}
	if err := x.steps(ctx, p.Prepare); err != nil {
		return err
	}
	if len(x.resumed) == 0 {
		if err := x.replaceData(ctx, chosen, p); err != nil {
			return err
		}
	}
	if err := x.steps(ctx, p.Start); err != nil {
		return err
	}
	return x.conclude(ctx, chosen, p)
}

// retireSurvivors disables all old controllers, and only then reads their states, which can no longer change.
func (x *restore) retireSurvivors(ctx context.Context) error {
	for _, h := range x.survivors() {
		if err := x.step(h.SSH+": stop and disable the old controller", func() error {
			_, err := h.run(ctx, stepTimeout, lock+sh("rm -f %s\nsystemctl disable -q --now %s",
				startedFile, plan.Controller.Unit()), nil)
			state := h.Daemons[plan.Controller]
			state.Running = false
			h.Daemons[plan.Controller] = state
			return err
		}); err != nil {
			return err
		}
	}
	for _, h := range x.survivors() {
		if !h.Daemons[plan.Controller].HasData {
			continue
		}
		if err := x.step(h.SSH+": read the old controller's state, in case it is the newest", func() error {
			s, problem, err := h.export(ctx)
			if problem != "" {
				x.printf("warning: the restore may lack the latest changes of the controller on %s: %s", h.SSH, problem)
			}
			if s.data != nil {
				x.sources = append(x.sources, s)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// controllerFiles lists a controller's entries in its data directory. Others are never moved or deleted, because the
// directory may be a mount point that other programs use too.
const controllerFiles = "state state.restoring wal wal.new wal.new.tmp wal.tmp incoming-snapshot older-copy " +
	"clone log-created bootstrap etcd-checkpoint etcd-member store-id .health-probe LOCK"

// setAsideScript moves the controller's entries from $dir into a new sibling, whose name it prints. The directory
// stays, because it may be a mount point or be named in the unit.
const setAsideScript = `old=
for name in ` + controllerFiles + `; do
  [ -e "$dir/$name" ] || continue
  [ -n "$old" ] || old=$(mktemp -d "$dir.before-restore.$(date -u +%Y%m%dT%H%M%SZ).XXX")
  mv "$dir/$name" "$old/"
done
[ -z "$old" ] || { sync -f "$old" "$dir"; echo "$old"; }`

// replaceData stores the backup on the first host before it moves any controller's data, and then restores it.
func (x *restore) replaceData(ctx context.Context, chosen *source, p plan.Restore) error {
	first := x.hosts[slices.IndexFunc(x.hosts, func(h *host) bool { return h.Host == p.Hosts[0] })]
	if i, _ := plan.Newest(append(x.backups(), chosen.Backup), false); i >= 0 && i < len(x.sources) &&
		x.sources[i].Revision > chosen.Revision {
		x.printf("note: %s is newer than %s; omit --backup to use it", x.sources[i].Source, chosen.Source)
	}
	upload := fmt.Sprintf("%s: upload %s (revision %d)", first.SSH, chosen.Source, chosen.Revision)
	if err := x.step(upload, func() error {
		_, err := first.run(ctx, uploadTimeout, lock+sh(`umask 077; mkdir -p %s; file=%s
cat >"$file.new"
[ "$(sha256sum <"$file.new")" = %s ] || { echo "the uploaded backup is incomplete" >&2; exit 1; }
sync "$file.new"; mv -f "$file.new" "$file"; sync -f "$file"`,
			restoreDir, chosenFile, plan.Sum(string(chosen.data))+"  -"), bytes.NewReader(chosen.data))
		return err
	}); err != nil {
		return err
	}
	for _, h := range x.survivors() {
		state := h.Daemons[plan.Controller]
		if !state.HasData {
			continue
		}
		if err := x.step(h.SSH+": set the old controller's data aside", func() error {
			old, err := h.run(ctx, stepTimeout, lock+sh("dir=%s\n", strings.TrimSuffix(state.DataDir, "/"))+
				setAsideScript, nil)
			if old = strings.TrimSpace(old); old != "" {
				x.printf("note: %s keeps the old controller's data in %s", h.SSH, old)
			}
			return err
		}); err != nil {
			return err
		}
	}
	var names []string
	for _, h := range p.Hosts {
		names = append(names, h.Name(plan.Agent))
	}
	return x.step(first.SSH+": restore the backup", func() error {
		_, err := first.run(ctx, uploadTimeout, prelude+sh(`dir=%s
env -i %s cluster snapshot restore %s --data-dir "$dir" --name %s --advertise %s >/dev/null
chown -R naradplane: "$dir/"
put %s 600 root %s`, first.Daemons[plan.Controller].DataDir, plan.BinaryFile, chosenFile, first.Name(plan.Controller),
			p.Addresses[0], startedFile, strings.Join(names, " ")), nil)
		return err
	})
}

// conclude updates the context, waits for the agents, and reports what the restore has reset.
func (x *restore) conclude(ctx context.Context, chosen *source, p plan.Restore) error {
	if err := x.steps(ctx, x.contextSteps(chosen, p)); err != nil {
		return err
	}
	err := x.step("wait for the agents", func() error {
		c, err := x.await(ctx, func(c *plan.Cluster) (problems error) {
			for _, h := range p.Agents {
				if m, ok := c.Member(plan.Agent, h.Name(plan.Agent)); !ok || m.Down {
					problems = errors.Join(problems, fmt.Errorf("the agent on %s has not reported", h.SSH))
				}
			}
			return problems
		})
		if err != nil {
			return err
		}
		// Leave out the agents that are down. connectContext would fail to reach them, and switch a direct context to
		// ssh.
		c.Members[plan.Agent] = slices.DeleteFunc(c.Members[plan.Agent], func(m plan.Member) bool {
			return m.Down && len(x.local.saved.SSH) == 0
		})
		return x.connectContext(ctx, c)
	})
	for _, line := range chosen.Recovery.Resets(chosen.Enforced) {
		x.printf("reset: %s", line)
	}
	for _, note := range p.Notes {
		x.printf("note: %s", note)
	}
	if x.DryRun {
		x.printf("dry run: nothing was changed")
		return nil
	}
	if err == nil {
		err = x.onAll(parallelHosts, func(h *host) error {
			_, err := h.run(ctx, stepTimeout, lock+sh("rm -rf --one-file-system %s", restoreDir), nil)
			return err
		})
	}
	if err == nil {
		x.printf("the controllers are restored; see what is left to do:%s",
			cmdline.Offer("", cmdline.Status.With("--context", x.local.name)))
	}
	return err
}

// contextSteps returns the step that points the context at the new controllers, if it needs one. A context with
// other addresses than the old controllers', such as those of a load balancer, is the user's choice.
func (x *restore) contextSteps(chosen *source, p plan.Restore) []plan.Step {
	addresses, saved := slices.Sorted(slices.Values(p.Addresses)), x.local.saved.Addr
	known := func(m plan.Member) bool { return slices.Contains(saved, m.Address) }
	if slices.Equal(addresses, saved) || len(saved) > 0 && !slices.ContainsFunc(chosen.Controllers, known) &&
		len(x.resumed) == 0 {
		return nil
	}
	return []plan.Step{{Action: plan.SaveContext, Names: addresses}}
}
