package directory

import (
	"errors"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

func TestAMoveKeepsReservedSpaceAndHoles(t *testing.T) {
	need.Programs(t, "fallocate")
	var fs unix.Statfs_t
	if must.OK(t, unix.Statfs(t.TempDir(), &fs)); fs.Type == unix.TMPFS_MAGIC {
		need.Available(t, "FIEMAP", errors.New("the temporary directory is on tmpfs"))
	}
	need.Available(t, "fallocate", exec.Command("fallocate", "-l", "1M", filepath.Join(t.TempDir(), "probe")).Run())
	m := newFileMove(t)
	shell(t, m.dir, `fallocate -l 4M reserved; head -c 4M /dev/zero >zeroed; head -c 8K /dev/zero >few-zeros
		echo x >beyond; fallocate -n -l 4M beyond; truncate -s 64M mixed hollow filled
		fallocate -o 8M -l 4M mixed; echo x >>mixed`)
	m.copyAndCompare()
	shell(t, m.dir, "fallocate -l 4M late; fallocate -l 64M filled; fallocate -l 8M reserved")
	_, err := m.freezeAndFinalize()
	must.OK(t, err)
	m.flip()
	occupied := func(dir, name string) int64 {
		var st unix.Stat_t
		must.OK(t, unix.Stat(filepath.Join(dir, name), &st))
		return st.Blocks * 512
	}
	for _, name := range []string{"reserved", "zeroed", "few-zeros", "beyond", "mixed", "hollow", "filled", "late"} {
		want, got := occupied(m.frozenDir(), name), occupied(filepath.Join(m.dst.root.activeDir(part), dataName), name)
		if metadata := want / 64; got < want-metadata || got > want+metadata {
			t.Errorf("%s occupies %d bytes, and %d on the source", name, got, want)
		}
	}
	if differing, err := m.audit(); differing != nil || err != nil {
		t.Errorf("the audit names %q: %v", differing, err)
	}
}
