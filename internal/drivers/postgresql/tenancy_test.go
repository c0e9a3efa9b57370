package postgresql

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestOnlySkippedFilesAreForeign(t *testing.T) {
	for want, paths := range map[bool]string{
		true: `pg_wal/dump.sql pg_wal/saved/000000010000000000000001 pg_replslot/notes pg_stat_tmp/export.csv
			pgsql_tmp_backup/dump base/pgsql_tmp/notes saved/backup_label pg_snapshots/monday.tar`,
		false: `dump.sql log/postgresql.log pg_wal/archive.log base/5/1259 base/5/t3_16384 postmaster.opts pg_wal
			pg_wal/000000010000000000000001 pg_wal/000000010000000000000001.partial pg_wal/00000002.history
			pg_wal/000000010000000000000002.00000028.backup pg_wal/archive_status pg_wal/summaries/temp.summary
			pg_replslot/a/state pg_subtrans/0000 pg_stat_tmp/pgss_query_texts.stat global/pg_internal.init
			base/5/pg_internal.init base/pgsql_tmp/pgsql_tmp12.0.fileset/0.0 pg_snapshots backup_label.old`,
	} {
		for path := range strings.FieldsSeq(paths) {
			if isForeign(path) != want {
				t.Errorf("%s is foreign: %t", path, !want)
			}
		}
	}
}

func TestStoppedClustersAreNeighbors(t *testing.T) {
	root := t.TempDir()
	var clusters []debianCluster
	for _, name := range []string{"main", "main2", "main/below", "linked"} {
		must.OK(t, os.MkdirAll(filepath.Join(root, name, "pg_tblspc"), 0o700))
		clusters = append(clusters, debianCluster{version: "17", name: name, dataDir: filepath.Join(root, name)})
	}
	must.OK(t, os.Symlink(root+"/main/below", root+"/linked/pg_tblspc/16384"))
	found, _ := neighbors(t.Context(), clusters, root+"/main", root+"/main") // only Linux lists processes
	if len(found) != 2 || found[0].Name != clusters[2].unit() || found[1].Name != clusters[3].unit() {
		t.Errorf("the neighbors are %+v", found)
	}
}
