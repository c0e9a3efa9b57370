package postgresql

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestOnlyTheDirectorysClusterGetsThePID(t *testing.T) {
	root := t.TempDir()
	for _, name := range []string{"main", "other"} {
		conf := filepath.Join(root, "17", name)
		must.OK(t, os.MkdirAll(conf, 0o755))
		must.OK(t, os.WriteFile(filepath.Join(conf, mainFile), fmt.Appendf(nil,
			"data_directory = '/data/%s'\nexternal_pid_file = '%s/%[1]s.pid'\n", name, root), 0o644))
	}
	s := server{partition: driver.Partition{Directory: "/data/main"}, account: must.Get(dbhost.Owner(root))}
	for _, s.process.PID = range []int{7, 8} {
		s.publishPID(debianClusters(root))
		if got := string(must.Get(os.ReadFile(root + "/main.pid"))); got != fmt.Sprintln(s.process.PID) {
			t.Errorf("the file of process %d holds %q", s.process.PID, got)
		}
		s.Unit = &dbhost.Unit{Name: "postgresql@17-main.service"} // the next process runs outside it
	}
	if mode := must.Get(os.Stat(root + "/main.pid")).Mode(); mode != 0o644 || dbhost.Exists(root+"/other.pid") {
		t.Errorf("the file has mode %s, or another cluster has one too", mode)
	}
}
