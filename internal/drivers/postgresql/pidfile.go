package postgresql

import (
	"fmt"
	"os"
	"path/filepath"
)

// publishPID writes the server's PID to the external_pid_file of each Debian cluster that names its directory. A server
// that has returned to that directory no longer reads the cluster's configuration. Without the file, Debian's tools
// take it for stopped, and pg_dropcluster deletes it.
//
// It is repeated at each probe, because systemd removes the file whenever the cluster's unit stops or fails to start.
// The file stays when the server stops: the tools ignore a PID without a process.
func (s *server) publishPID(clusters []debianCluster) {
	if s.Unit != nil && s.process.InUnit(s.Unit.Name) {
		return // its own file remains, unlike that of a server which pg_ctlcluster has started without systemd
	}
	pid := fmt.Sprintln(s.process.PID)
	for _, c := range clusters {
		// The configuration's owner chooses the path that is written, so only the server's user and root are trusted.
		trusted := c.owner.Name == s.account.Name || c.owner.Name == "root"
		if !trusted || c.dataDir != s.partition.Directory || !filepath.IsAbs(c.pidFile) {
			continue
		}
		// A failed write is ignored, as PostgreSQL itself does for this file.
		if s.account.WriteFile(c.pidFile, []byte(pid)) == nil {
			_ = s.account.Do(func() error { return os.Chmod(c.pidFile, 0o644) })
		}
	}
}
