package postgresql

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// Installations finds the host's running servers and Debian's clusters.
type Installations struct{}

// ServersIn implements dbhost.NeighborFinder.
func (Installations) ServersIn(ctx context.Context, dir string) ([]dbhost.Neighbor, error) {
	return neighbors(ctx, debianClusters(debianRoot), dir, "")
}

// CheckNeighbors implements contract.Tenancy.
func (d *Driver) CheckNeighbors(ctx context.Context, p driver.Partition) []error {
	found, err := neighbors(ctx, debianClusters(debianRoot), p.Directory, p.Directory)
	if err != nil {
		return []error{err}
	}
	return d.host.NeighborBlockers(ctx, p.Directory, found)
}

// neighbors returns the servers with files in or below dir, except the one whose data directory is own.
func neighbors(ctx context.Context, clusters []debianCluster, dir, own string) (found []dbhost.Neighbor, _ error) {
	seen := []string{own}
	examine := func(dataDir string, name func() string, setting string) {
		if slices.ContainsFunc(seen, func(other string) bool { return dbhost.SameFile(other, dataDir) }) {
			return
		}
		seen = append(seen, dataDir)
		for _, path := range storagePaths(dataDir) {
			target, err := filepath.EvalSymlinks(path)
			if err != nil || !dbhost.Within(path, dir) {
				continue
			}
			if path != dataDir {
				setting = "the link " + path
			}
			advice := fmt.Sprintf("stop that server, give it its own directory outside %s, and update %s", dir, setting)
			found = append(found, dbhost.Neighbor{Name: name(), Path: target, Remedy: hostcmd.Step{Reason: advice}})
			return
		}
	}
	for _, c := range clusters {
		examine(c.dataDir, c.unit, "data_directory in "+filepath.Join(c.confDir, mainFile))
	}
	running, err := Program.Running()
	for _, dataDir := range slices.Sorted(maps.Keys(running)) {
		examine(dataDir, func() string { return running[dataDir].Describe(ctx) }, "the command that starts it")
	}
	return found, err
}

// storagePaths returns dataDir, the WAL directory and the tablespace entries. The last two may be links out of dataDir.
func storagePaths(dataDir string) []string {
	paths := []string{dataDir, filepath.Join(dataDir, walDir)}
	links, _ := os.ReadDir(filepath.Join(dataDir, "pg_tblspc")) // the cluster may have been deleted
	for _, link := range links {
		paths = append(paths, filepath.Join(dataDir, "pg_tblspc", link.Name()))
	}
	return paths
}

var (
	// skippedName matches the paths that a base backup leaves out because of a name, at any depth.
	skippedName = regexp.MustCompile(`(^|/)(pgsql_tmp|pg_internal\.init)|/(postmaster\.(pid|opts)|backup_label|` +
		`backup_manifest|tablespace_map|(postgresql\.auto\.conf|current_logfiles)\.tmp)(/|$)`)
	// ownSkipped matches the entries that the server or the driver writes among those that a base backup leaves out.
	ownSkipped = regexp.MustCompile(`^(` + strings.Join([]string{
		`pg_wal/([0-9A-F]{24}(\.[0-9A-F]{8}\.backup)?|[0-9A-F]{8}\.history)(\.partial|\.tmp)?`,
		`pg_wal/(xlogtemp\.\d+|RECOVERY(XLOG|HISTORY)|archive_status(/.*\.(ready|done))?|summaries(/.*\.summary)?)`,
		`pg_dynshmem/mmap\.\d+`,
		`pg_(notify|serial|snapshots|subtrans)/[0-9A-F-]+(\.tmp)?`,
		`pg_replslot/[^/]+/(state(\.tmp)?|xid-.*\.(spill|snap))`,
		`pg_stat_tmp/[^/]+\.(stat|tmp)`,
		`(base|pg_tblspc/.*)/pgsql_tmp(/pgsql_tmp\d.*)?`,
		`(global|base/\d+|pg_tblspc/.*)/pg_internal\.init(\.\d+)?`,
		`.*/` + regexp.QuoteMeta(partialFile),
	}, "|") + `)$`)
	logName = regexp.MustCompile(`\.log([.-][\d-]+)?(\.gz)?$`)
)

// isForeign reports whether a base backup skips an entry that is neither the server's own nor a log.
func isForeign(path string) bool {
	top, _, below := strings.Cut(path, "/")
	skipped := below && (top == walDir || slices.Contains(scratchDirs, top)) || skippedName.MatchString(path)
	return skipped && !ownSkipped.MatchString(path) && !logName.MatchString(path) && !dbhost.IsUnfinishedWrite(path)
}

// FileRules implements contract.Tenancy.
func (*Driver) FileRules(driver.Partition, string) contract.FileRules {
	return contract.FileRules{Foreign: isForeign, Omitted: driver.Files{Omitted: alwaysOmitted}.IsOmitted}
}
