package planted

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// treeScenario is a service's directory with every kind of entry. The service changes it when it stops for the freeze.
// The oracle is a control tree that gets the same contents and changes, and never moves.
type treeScenario struct {
	*run
	// owners gives some entries to another user, which needs root.
	owners bool
	// owner is that user's ID. Zero means nobody.
	owner int
	// busy makes the service change files when it starts on the destination.
	busy bool
	// large makes the table larger than what the destination reads again in full during the freeze. It adds
	// another such file, which the service extends with zeros when it stops.
	large  bool
	filled time.Time
}

// shutdownScript makes the service's last writes. It sets the times, so that both trees get the same.
const shutdownScript = `printf checkpoint | dd of=db/table bs=1 seek=1100000 conv=notrunc 2>/dev/null
touch -r db/control db/control.time
echo stopped 1<> db/control
touch -r db/control.time db/control
rm db/control.time
echo clean > db/status
echo last entry >> db/journal
echo new > db/checkpoint
rm db/lock
chmod 400 db/settings
if test -e db/wal; then head -c 2097152 /dev/zero >> db/wal; touch -t 202102030405 db/wal; fi
touch -t 202102030405 db db/table db/status db/journal db/checkpoint`

// startupScript makes the first writes of a busy service.
const startupScript = `printf recovered | dd of=db/table bs=1 seek=100 conv=notrunc 2>/dev/null
echo dirty > db/status
echo again >> db/control
echo started >> db/journal
echo 2 > db/lock
chmod 600 db/lock
rm db/checkpoint
touch -t 202202030405 db db/table db/status db/journal db/lock db/control`

// serviceDriver is the exec driver of a service that holds one file open. %[1]s is a path prefix for its own files.
const serviceDriver = `version: echo 1
files: {omitted: ["cache/page-*"]}
create: umask 077; touch "{directory}"/open
start: |
  cd "{directory}"
  if test -e %[1]s.startup; then sh -e %[1]s.startup; rm %[1]s.startup; fi
  if ! test -e %[1]s.pid; then sleep 300 3>>open >/dev/null 2>&1 & echo $! > %[1]s.pid; fi
stop: |
  if test -e %[1]s.pid; then kill $(cat %[1]s.pid); rm %[1]s.pid; fi
  if test -e %[1]s.shutdown; then cd "{directory}"; sh -e %[1]s.shutdown; rm %[1]s.shutdown; fi
`

func (s *treeScenario) prefix(agent string) string { return filepath.Join(s.cluster.Dir, agent) }

func (s *treeScenario) agentArgs(agent string) []string {
	prefix := s.prefix(agent)
	must(s.T, os.WriteFile(prefix+".yaml", fmt.Appendf(nil, serviceDriver, prefix), 0o600))
	s.Cleanup(func() {
		s.cluster.KillAll() // an agent would start the service again
		if pid, err := os.ReadFile(prefix + ".pid"); err == nil {
			_ = exec.Command("sh", "-c", "kill "+string(pid)).Run() // it may have ended
		}
	})
	return []string{"--stores", "files=exec:" + prefix + ".yaml", "--stores-dir", prefix + ".stores"}
}

func (s *treeScenario) create() {
	s.cli("topic", "create", topic, "--partitions", "1", "--store", "files")
}

func (s *treeScenario) fill() {
	s.populate(s.oldCopy())
	s.filled = time.Now()
	must(s.T, os.WriteFile(s.prefix(s.from.Name)+".shutdown", []byte(shutdownScript), 0o600))
	if s.busy {
		must(s.T, os.WriteFile(s.prefix(destination)+".startup", []byte(startupScript), 0o600))
	}
}

// readerACL is a POSIX ACL in the kernel's format: u::rw-, u:0:r--, g::---, m::r--, o::---.
const readerACL = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x00\x00\x00\x00" +
	"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

func (s *treeScenario) populate(root string) {
	at := func(path string) string { return filepath.Join(root, path) }
	table := make([]byte, 2<<20+5000)
	if s.large {
		table = make([]byte, 18<<20+5000)
	}
	_, _ = rand.NewChaCha8([32]byte{}).Read(table) // never fails
	for _, dir := range []string{"db/Base/1", "db/spool", "db/shared"} {
		must(s.T, os.MkdirAll(at(dir), 0o750))
	}
	for path, text := range map[string]string{
		"open": "", "db/table": string(table), "db/status": "dirty\n", "db/journal": "first entry\n", "db/lock": "1\n",
		"db/settings": "a=1\n", "db/secret": "password\n", "db/.hidden": "hidden\n", "db/empty": "", "db/acl": "acl\n",
		"db/Base/1/page-a": "contents of a\n", "db/Base/1/page-b": "contents of b\n", "db/caf\xe9": "Latin-1\n",
		"db/sparse": "head", "db/linked": "two names\n", "db/twin": "other two\n", "db/secret2": "tagged\n",
		"db/control": "running\n", "db/helper": "setuid\n",
	} {
		must(s.T, os.WriteFile(at(path), []byte(text), 0o600))
	}
	if s.large {
		must(s.T, os.WriteFile(at("db/wal"), table[:17<<20], 0o600))
	}
	sparse, err := os.OpenFile(at("db/sparse"), os.O_WRONLY, 0)
	must(s.T, err)
	_, middleErr := sparse.WriteAt([]byte("middle"), 2<<20+100)
	must(s.T, errors.Join(middleErr, sparse.Truncate(5<<20), sparse.Close(),
		os.Link(at("db/linked"), at("db/linked-too")), os.Symlink("Base/1/page-a", at("db/current")),
		os.Link(at("db/twin"), at("db/twin-too")), os.Chmod(at("db/helper"), 0o700|fs.ModeSetuid),
		unix.Mkfifo(at("db/pipe"), 0o600), os.Chmod(at("db/shared"), 0o770|fs.ModeSetgid), os.Chmod(root, 0o750)))
	need.Available(s.T, "extended attributes and ACLs", errors.Join(
		unix.Setxattr(at("db/secret"), "user.label", []byte("confidential"), 0),
		unix.Setxattr(at("db/secret2"), "user.label", []byte("public"), 0),
		unix.Setxattr(root, "user.service", []byte("db"), 0),
		unix.Setxattr(at("db/shared"), "user.quota", []byte("10"), 0),
		unix.Setxattr(at("db/acl"), "system.posix_acl_access", []byte(readerACL), 0)))
	if s.owners {
		id := cmp.Or(s.owner, 65534)
		need.Available(s.T, "root", errors.Join(os.Chown(at("db/secret"), id, id), os.Lchown(at("db/current"), id, id)))
	}
	old := unix.NsecToTimespec(time.Date(2020, 1, 2, 3, 4, 5, 678_901_234, time.UTC).UnixNano())
	must(s.T, filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		return cmp.Or(err, unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{old, old}, unix.AT_SYMLINK_NOFOLLOW))
	}))
}

func (s *treeScenario) move() {
	// The source caches digests only of files that are over a second old, and some bugs are in that cache.
	s.until("the files have settled", func() error {
		return harness.Check(time.Since(s.filled) > 1100*time.Millisecond, "they are too recent")
	})
	s.cli("cluster", "move", "start", partition, "--to", s.to.Name)
}

// copyOn returns the directory of an agent's copy, or "". A fenced copy leaves a file in place of its data directory.
func (s *treeScenario) copyOn(agent *harness.Process) string {
	stores := s.prefix(agent.Name) + ".stores/files/"
	// In the order of the renames, so that the copy cannot be missed in between.
	return strings.TrimSuffix(s.onlyMatch(stores+"active/*/data/open", stores+"active/*/away/open",
		stores+"quarantined/*/away/open", stores+"active/*/data/open"), "/open")
}

func (s *treeScenario) oldCopy() string { return s.copyOn(s.from) }

func (s *treeScenario) checkOldCopy(dir string) error { return s.compare(dir, shutdownScript) }

func (s *treeScenario) checkArrived() error {
	if s.busy {
		return s.compare(s.copyOn(s.to), shutdownScript+"\n"+startupScript)
	}
	return s.compare(s.copyOn(s.to), shutdownScript)
}

// compare compares dir with a control tree in which script has run.
func (s *treeScenario) compare(dir, script string) error {
	control := s.TempDir()
	s.populate(control)
	service := exec.Command("sh", "-ec", script)
	service.Dir = control
	must(s.T, service.Run())
	want, err := describeTree(control)
	must(s.T, err)
	got, err := describeTree(dir)
	if err = cmp.Or(err, differences(got, want)); err != nil {
		return fmt.Errorf("of the entries, %w", err)
	}
	return nil
}

// describeTree returns everything that a move must reproduce of each entry, by its path.
func describeTree(root string) (map[string]string, error) {
	entries, firstName := map[string]string{}, map[uint64]string{}
	return entries, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		name, stat := "."+strings.TrimPrefix(path, root), info.Sys().(*syscall.Stat_t)
		attributes, err := describeXattrs(path)
		text := fmt.Sprintf("%s %d:%d %d %s", info.Mode(), stat.Uid, stat.Gid, info.ModTime().UnixNano(), attributes)
		switch first, seen := firstName[stat.Ino]; {
		case err != nil:
		case seen:
			text += " same file as " + first
		case info.Mode().IsRegular():
			var data []byte
			data, err = os.ReadFile(path)
			text += fmt.Sprintf(" %d bytes %s", len(data), digest(data))
			if name == "./db/sparse" && stat.Blocks*512 < stat.Size/2 {
				text += " with holes"
			}
		case info.Mode()&fs.ModeSymlink != 0:
			var target string
			target, err = os.Readlink(path)
			text += " to " + target
		}
		entries[name], firstName[stat.Ino] = text, name
		return err
	})
}

func describeXattrs(path string) (attributes []string, err error) {
	buf := make([]byte, 4096)
	n, err := unix.Llistxattr(path, buf)
	if err != nil {
		return nil, err
	}
	for name := range strings.SplitSeq(string(buf[:n]), "\x00") {
		if name == "" || name == "security.selinux" {
			continue
		}
		if n, err = unix.Lgetxattr(path, name, buf); err != nil {
			return nil, err
		}
		attributes = append(attributes, fmt.Sprintf("%s=%q", name, buf[:n]))
	}
	slices.Sort(attributes)
	return attributes, nil
}

func digest(data []byte) string { return fmt.Sprintf("%.6x", sha256.Sum256(data)) }
