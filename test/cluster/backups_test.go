package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// backupsFolder is where an agent keeps the controllers' backups. Operators look there, so it must not change.
const backupsFolder = "controller-backups"

func inspectBackup(file string) (fsm.BackupContents, error) {
	f, err := os.Open(file)
	if err != nil {
		return fsm.BackupContents{}, err
	}
	defer f.Close()
	return fsm.InspectBackup(f)
}

// backupWith waits until an agent keeps a backup that has a grant, and returns its path.
func (e *env) backupWith(agent *harness.Process, grant string) (path string) {
	e.Helper()
	e.until(agent.Name+" has a backup with "+grant, func() error {
		files, _ := filepath.Glob(filepath.Join(agent.DataDir, backupsFolder, "*.snap"))
		for _, path = range files {
			c, _ := inspectBackup(path) // it may have been deleted since
			if _, ok := c.Access.Grant(grant); ok {
				return nil
			}
		}
		return fmt.Errorf("it has %v", files)
	})
	return path
}

// Three secured controllers are lost, and restored from an agent's backup with the printed commands.
func TestRestoreFromAnAgentsBackup(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 3, 1)
	agent, first, others := e.cluster.Agents[0], e.cluster.Controllers[0], e.cluster.Controllers[1:]
	e.topic("orders", 1)

	// A file in the place of the directory makes the only agent fail.
	dir := filepath.Join(agent.DataDir, backupsFolder)
	e.access("grant", "early", "--role", "viewer")
	e.backupWith(agent, "early")
	e.must(os.Rename(dir, dir+".moved"))
	e.must(os.WriteFile(dir, nil, 0o600))
	e.access("grant", "leaver", "--role", "admin", "--token")
	failing := e.problem("backup_failing", "agent-1 cannot store the backup")
	e.must(os.Remove(dir))
	failing.resolved()
	file := filepath.Join(t.TempDir(), "plane.snap")
	e.must(os.Link(e.backupWith(agent, "leaver"), file))
	e.access("revoke", "leaver")

	e.loseControllers()
	said := e.wants(0, "rolled grants and tokens back", "cluster", "snapshot", "restore", file,
		"--data-dir", first.DataDir, "--name", first.Name, "--advertise", first.Address)
	e.joins(others[0], first) // it is still configured to join a lost controller
	missing := e.problem("controllers_missing", "had 3 voting controllers before the restore, and has 1")
	if !strings.HasPrefix(missing.next(), "naradctl-plane cluster access admit ") {
		t.Errorf("a controller that follows %q is refused", missing.next())
	}
	for line := range strings.Lines(said) {
		if strings.Contains(line, "access admit") {
			e.does(e.advice(line)...)
		}
	}
	e.joins(first, others...)
	missing.resolved()
	e.confirmed("orders")

	warns := func(reason string) bool { return strings.Contains(reason, "rolled grants and tokens back") }
	reasons := e.status().GetReasons()
	i := slices.IndexFunc(reasons, warns)
	if i < 0 {
		t.Fatalf("status does not ask for a review: %q", reasons)
	}
	e.access("revoke", "leaver")
	e.does(e.advice(reasons[i])...)
	e.awaitOK()
	if reasons := e.status().GetReasons(); slices.ContainsFunc(reasons, warns) {
		t.Errorf("after the review: %q", reasons)
	}
}

// The last change before a crash is only in the log, whose commit index may not cover it. The controller then starts
// without its disk, and must neither look healthy nor displace the agent's backups.
func TestCrashedControllerIsExportedAndNotImpersonated(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	ctl, agent := e.cluster.Controllers[0], e.cluster.Agents[0]
	e.does("cluster", "access", "grant", "early", "--role", "viewer")
	kept := e.backupWith(agent, "early")
	e.does("cluster", "access", "grant", "last", "--role", "viewer")
	e.must(ctl.Kill())
	file := filepath.Join(t.TempDir(), "plane.snap")
	e.does("cluster", "snapshot", "save", file, "--data-dir", ctl.DataDir)
	c, err := inspectBackup(file)
	if _, ok := c.Access.Grant("last"); err != nil || !ok || c.Term == 0 {
		t.Errorf("the export has %+v: %v", c, err)
	}

	e.loseControllers()
	e.must(ctl.Start())
	empty := e.problem("controller_empty", "setup --restore")
	e.until("the agent names the restore", func() error {
		return harness.Check(strings.Contains(agent.LogTail(1<<16), "setup --restore"), "its log does not")
	})
	e.must2(inspectBackup(kept))
	e.loseControllers()
	e.restore(file)
	empty.resolved()
	e.says("last", "cluster", "access", "list")
}
