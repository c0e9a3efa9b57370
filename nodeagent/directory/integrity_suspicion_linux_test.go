package directory

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/execdriver"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// spool is a copy with one file, "job", that arrived with move 8 and has been listed by move 9. Its service listens on
// a socket, and has no file open unless the shell commands in prologue open one.
type spool struct {
	*watched
	dir string
}

func newSpool(t *testing.T, root, prologue string) spool {
	need.Programs(t, "redis-server", "redis-cli")
	// Each command waits for its effect, as the exec driver requires. A killed process may take a while to exit.
	d, err := execdriver.New(execdriver.Commands{
		Version: "echo 1",
		Start: fmt.Sprintf(`cd "{directory}"; %s redis-server --port 0 --unixsocket %s/s --save "" >/dev/null 2>&1 &
			echo $! >%s/pid; until redis-cli -e -s %[2]s/s ping; do sleep 0.01; done`, prologue, t.TempDir(), root),
		Stop: "read pid <" + root + "/pid; kill -KILL $pid; while [ -e /proc/$pid/cwd ]; do sleep 0.01; done",
	})
	must.OK(t, err)
	s := spool{&watched{T: t}, filepath.Join(root, "spool")}
	must.OK(t, os.Mkdir(s.dir, 0o700))
	s.enqueue()
	s.Store, err = Open(Options{
		Dir: t.TempDir(), Driver: d, Starts: true, Unwatched: true,
		Name: func(cluster.PartitionID) (string, bool) { return "spool/0", true },
	})
	must.OK(t, err)
	t.Cleanup(s.crash)
	must.OK(t, errors.Join(s.CreateAt(part, 8, s.dir), s.Open(part, 1)))
	s.Look()
	must.OK(t, s.list(9))
	return s
}

func (s spool) enqueue() { must.OK(s.T, os.WriteFile(filepath.Join(s.dir, "job"), nil, 0o600)) }

func (s spool) workOff() {
	must.OK(s.T, os.Remove(filepath.Join(s.dir, "job")))
	s.Look()
}

func (s spool) crash() {
	servers, _ := openfiles.Servers(s.dir)
	for _, p := range append(servers, s.stateOf(part).service.servers...) {
		if p.Runs() {
			must.OK(s.T, unix.Kill(p.PID, unix.SIGKILL))
		}
		eventually.Holds(s.T, "its process has ended", func() bool { return !p.Runs() })
	}
	s.Look()
}

// list takes the next manifest of a move.
func (s spool) list(move cluster.MoveID) error {
	must.OK(s.T, s.StopReplication(part, move))
	_, err := s.Manifest(part, nil)
	return err
}

// wantSuspected checks that the other copies are kept, that nothing counts as damaged, and that a new move proceeds.
func (s spool) wantSuspected() {
	s.Helper()
	if err := s.list(9); !strings.Contains(fmt.Sprint(err), "cluster move cancel spool/0") {
		s.Errorf("the move in flight gets %v", err)
	}
	if lost, err := s.LostWrites(part, 9); !lost {
		s.Errorf("its copy is not kept: %v", err)
	}
	if _, err := s.ConfirmCopy(s.Context(), part, 8, 0); err == nil {
		s.Error("the old copy may be deleted")
	}
	if got := s.Problems(); len(got) > 0 {
		s.Errorf("the problems are %v", got)
	}
	must.OK(s.T, s.list(10))
}

func TestI9AnEmptyDirectoryIsOnlyASuspicion(t *testing.T) {
	for name, prologue := range map[string]string{
		"no open file": "", "a scratch file": "exec 3>scratch; rm scratch;",
		"reading a job": "[ ! -e job ] || exec 3<job;",
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpool(t, t.TempDir(), prologue)
			s.workOff()
			s.enqueue()
			s.wantSuspected()
			s.workOff()
			must.OK(t, s.list(10))
			s.crash()
			must.OK(t, s.Open(part, 1))
			if s.Look(); s.stateOf(part).serving() == nil {
				t.Error("the service was not restarted on its empty directory")
			}
		})
	}
}

func TestAnEmptyCopyStartsOnItsDestination(t *testing.T) {
	s := newSpool(t, t.TempDir(), "")
	s.workOff()
	must.OK(t, errors.Join(s.list(10), s.Freeze(t.Context(), part, store.FreezeToken{MoveID: 10, Handoff: 1})))
	m, err := s.Manifest(part, nil)
	must.OK(t, err)
	opts := s.opts
	opts.Dir = t.TempDir()
	dst, err := Open(opts)
	must.OK(t, err)
	st, err := dst.Stage(t.Context(), part, 10)
	must.OK(t, err)
	pull(t, s.Store, st, m)
	_, err = st.Finalize(t.Context(), m)
	must.OK(t, errors.Join(err, st.Install(store.Pending{MoveID: 10}), dst.ConfirmFlip(part, 10)))
	must.OK(t, errors.Join(dst.Open(part, 2), dst.Close(part)))
}

func TestI9EvidenceKeepsAServiceDown(t *testing.T) {
	for name, prologue := range map[string]string{"another directory": "", "deleted data": "exec 3>>job;"} {
		t.Run(name, func(t *testing.T) {
			s := newSpool(t, t.TempDir(), prologue)
			if prologue == "" {
				must.OK(t, errors.Join(os.Rename(s.dir, s.dir+".disk"), os.Mkdir(s.dir, 0o700)))
				s.Look()
			} else {
				s.workOff()
			}
			s.enqueue()
			s.crash()
			if err := s.Open(part, 1); !strings.Contains(fmt.Sprint(err), "were deleted") {
				t.Errorf("the restart returns %v", err)
			}
		})
	}
}

// withoutBirthTimes mounts an ext4 whose inodes are too small for birth times.
func withoutBirthTimes(t *testing.T) string {
	dir := t.TempDir()
	out, err := exec.Command("sh", "-ec", `mkfs.ext4 -q -I 128 "$0" 8M; mount -o loop "$0" "$1"`,
		filepath.Join(t.TempDir(), "disk"), dir).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	need.Available(t, "ext4 on a loop device", err)
	t.Cleanup(func() { must.OK(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

// Overwriting a file keeps its inode number, and so may deleting and restoring it.
func TestI9UnknownBirthTimesProveNothing(t *testing.T) {
	for name, disturb := range map[string]func(s spool){
		"restored after a crash": func(s spool) {
			s.crash()
			s.enqueue()
			if s.list(9) == nil {
				s.Error("the files are mirrored while the service is down")
			}
			must.OK(s.T, s.Open(part, 1))
		},
		"restored under the service": func(s spool) {
			job, sampled := filepath.Join(s.dir, "job"), time.Now().UnixNano()
			eventually.Holds(s.T, "the file system's clock has ticked", func() bool {
				must.OK(s.T, os.Chtimes(job, time.Time{}, time.Unix(1, 0)))
				return copiedSince(job, sampled)
			})
			s.Look()
			eventually.Holds(s.T, "a new sample would follow the change", func() bool {
				return !copiedSince(job, time.Now().UnixNano())
			})
		},
		"the agent was down": func(s spool) {
			s.stateOf(part).transition(onClosed, nil)
			must.OK(s.T, s.Open(part, 1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpool(t, withoutBirthTimes(t), "")
			_, err := s.ConfirmCopy(t.Context(), part, 8, 0)
			must.OK(t, err)
			disturb(s)
			s.wantSuspected()
		})
	}
}

func TestAKeptCopyReplacesItsPartitionFromTheListedDirectory(t *testing.T) {
	for _, layout := range []string{"in the store", "adopted", "mount point"} {
		for _, place := range []store.Place{store.Active, store.Quarantined} {
			t.Run(layout+"/"+place.String(), func(t *testing.T) {
				n := newNotes()
				s := open(t, t.TempDir(), n)
				dir := filepath.Join(t.TempDir(), "db")
				must.OK(t, os.Mkdir(dir, 0o700))
				if layout == "mount point" {
					need.Available(t, "a bind mount", unix.Mount(t.TempDir(), dir, "", unix.MS_BIND, ""))
					t.Cleanup(func() { must.OK(t, unix.Unmount(dir, unix.MNT_DETACH)) })
				}
				if layout == "in the store" {
					must.OK(t, s.Create(part, 8))
				} else {
					must.OK(t, os.CopyFS(dir, fstest.MapFS{"sub/notes": {}}))
					must.OK(t, s.CreateAt(part, 8, dir))
				}
				must.OK(t, s.Open(part, 1))
				old := store.Copy{Partition: part, Place: store.Active, Identity: 8}
				must.OK(t, os.WriteFile(filepath.Join(s.Where(old), "rows"), []byte("kept"), 0o600))
				r, _ := s.stateOf(part).active()
				must.OK(t, errors.Join(s.Freeze(t.Context(), part, token(1)), s.Close(part)))
				if old.Place = place; place == store.Quarantined {
					must.OK(t, s.Quarantine(part, 8))
				}
				listed := s.Where(old)
				_, _, err := s.InspectRestored(t.Context(), r.Name, listed)
				must.OK(t, errors.Join(err, s.Quarantine(part, 8), s.Shutdown()))

				s = open(t, s.opts.Dir, n)
				must.OK(t, errors.Join(s.CreateAt(part, 20, listed), s.Open(part, 2)))
				must.OK(t, s.Delete(part, store.Quarantined, 8)) // a late reclaim
				copies, err := s.Copies()
				must.OK(t, err)
				if rows, err := os.ReadFile(filepath.Join(s.Where(copies[0]), "rows")); string(rows) != "kept" ||
					len(copies) != 1 {
					t.Errorf("the copies are %+v, with %q: %v", copies, rows, err)
				}
				must.OK(t, s.Close(part))
			})
		}
	}
}
