package directory

import (
	"errors"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/mounts"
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
	for _, name := range []string{"reserved", "zeroed", "few-zeros", "beyond", "mixed", "hollow", "filled", "late"} {
		want, got := diskUse(t, m.frozenDir(), name), diskUse(t, m.arrivedDir(), name)
		if metadata := want / 64; got < want-metadata || got > want+metadata {
			t.Errorf("%s occupies %d bytes, and %d on the source", name, got, want)
		}
	}
	if differing, err := m.audit(); differing != nil || err != nil {
		t.Errorf("the audit names %q: %v", differing, err)
	}
}

func diskUse(t *testing.T, dir, name string) int64 {
	var st unix.Stat_t
	must.OK(t, unix.Stat(filepath.Join(dir, name), &st))
	return st.Blocks * 512
}

func (m *fileMove) arrivedDir() string { return filepath.Join(m.dst.root.activeDir(part), dataName) }

func TestAMoveReservesNoneOfTheTemporarySpaceOfXFS(t *testing.T) {
	m := newFileMoveBetween(t, mounts.NewImage(t, "xfs", "allocsize=16m"), t.TempDir())
	shell(t, m.dir, `for i in 1 2 3 4; do yes | head -c 256K >>growing; done
		echo x >reserved; fallocate -n -l 4M reserved`)
	if got := diskUse(t, m.dir, "growing"); got < 8<<20 {
		t.Fatalf("XFS has set no space aside: the file occupies %d bytes", got)
	}
	m.copyAndCompare()
	_, err := m.freezeAndFinalize()
	must.OK(t, err)
	m.flip()
	if got := diskUse(t, m.arrivedDir(), "growing"); got > 2<<20 {
		t.Errorf("a file of 1 MiB occupies %d bytes", got)
	}
	if got := diskUse(t, m.arrivedDir(), "reserved"); got < 4<<20 {
		t.Errorf("a reserve of 4 MiB occupies %d bytes", got)
	}
}

func TestAMoveLeavesTheCompressionOfBtrfsOn(t *testing.T) {
	need.Programs(t, "filefrag")
	for options, check := range map[string]string{
		"compress=zlib": `yes | head -c 1M >>zeroed; filefrag -sv zeroed | grep -q encoded`,
		"compress=no":   `test "$(du -m zeroed | cut -f1)" -ge 4`,
	} {
		t.Run(options, func(t *testing.T) {
			m := newFileMoveBetween(t, t.TempDir(), mounts.NewImage(t, "btrfs", options))
			shell(t, m.dir, "head -c 4M /dev/zero >zeroed")
			m.copyAndCompare()
			_, err := m.freezeAndFinalize()
			must.OK(t, err)
			m.flip()
			shell(t, m.arrivedDir(), check)
		})
	}
}
