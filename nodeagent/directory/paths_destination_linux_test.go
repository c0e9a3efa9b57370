package directory

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/linestore"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var linesPartition = driver.Partition{Name: "db/0"}

// pathHost is a node at which part is adopted from path, and to which moves bring it at the same path.
type pathHost struct {
	*Store
	t     *testing.T
	lines *linestore.Store
	// top contains path, and nothing of the store.
	top, path string
}

func newPathHost(t *testing.T, top, path string) *pathHost {
	h := &pathHost{t: t, lines: &linestore.Store{}, top: top, path: path}
	h.start(t.TempDir())
	t.Cleanup(func() { _ = h.lines.Close(context.Background(), linesPartition) })
	return h
}

func (h *pathHost) start(root string) {
	h.t.Helper()
	var err error
	h.Store, err = Open(Options{
		Dir: root, Driver: h.lines, Unwatched: true,
		Name:        func(cluster.PartitionID) (string, bool) { return linesPartition.Name, true },
		Adopted:     func(cluster.PartitionID) (string, error) { return h.path, nil },
		Destination: func(cluster.PartitionID, cluster.MoveID) (string, error) { return h.path, nil },
	})
	must.OK(h.t, err)
}

// crash restarts the agent, which forgets everything that is not on disk.
func (h *pathHost) crash() { h.start(h.opts.Dir) }

// serving adopts the path with the given keys in it.
func (h *pathHost) serving(keys string) *pathHost {
	h.t.Helper()
	must.OK(h.t, os.MkdirAll(filepath.Join(h.path, "only-"+keys), 0o755))
	must.OK(h.t, os.WriteFile(filepath.Join(h.path, linestore.DataFile), []byte(keys+"\n"), 0o640))
	must.OK(h.t, os.Chmod(h.path, 0o750))
	must.OK(h.t, h.Create(part, topicID))
	must.OK(h.t, h.Open(part, 1))
	return h
}

// withOldCopy leaves the fence and the quarantined copy of an earlier move at the path.
func (h *pathHost) withOldCopy() *pathHost {
	h.t.Helper()
	h.serving("old")
	must.OK(h.t, h.Freeze(h.t.Context(), part, store.FreezeToken{MoveID: 8, Handoff: 1}))
	must.OK(h.t, h.Quarantine(part, topicID))
	return h
}

// contents describes every entry below top.
func (h *pathHost) contents() map[string]string {
	h.t.Helper()
	out := map[string]string{}
	must.OK(h.t, filepath.WalkDir(h.top, func(path string, _ fs.DirEntry, err error) error {
		info, _ := os.Lstat(path)
		if err != nil {
			return err
		}
		text, _ := os.ReadFile(path)
		link, _ := os.Readlink(path)
		st := info.Sys().(*syscall.Stat_t)
		out[path] = fmt.Sprintf("%s %d:%d %q %q", info.Mode(), st.Uid, st.Gid, text, link)
		if info.IsDir() {
			out[path] += fmt.Sprint(" inode ", st.Ino)
		}
		return nil
	}))
	return out
}

func (h *pathHost) unchanged(before map[string]string) {
	h.t.Helper()
	if diff := cmp.Diff(before, h.contents()); diff != "" {
		h.t.Errorf("the destination has changed (-before +after):\n%s", diff)
	}
}

func (h *pathHost) old() store.Copy {
	h.t.Helper()
	copies, _ := h.Copies()
	i := slices.IndexFunc(copies, func(c store.Copy) bool { return c.Identity == topicID })
	if i < 0 {
		h.t.Fatalf("the old copy is not among %+v", copies)
	}
	return copies[i]
}

func plainHost(t *testing.T) *pathHost {
	top := t.TempDir()
	return newPathHost(t, top, filepath.Join(top, "main"))
}

func mountHost(t *testing.T) *pathHost {
	dir := mounts.NewSmall(t, 4<<20).Dir
	must.OK(t, os.Mkdir(filepath.Join(dir, lostAndFound), 0o700))
	must.OK(t, os.Chown(dir, 1234, 0))
	must.OK(t, os.Chmod(dir, 0o755))
	return newPathHost(t, dir, dir)
}

// vacantPaths are the states of a path that can receive a move.
var vacantPaths = map[string]func(*testing.T) *pathHost{
	"missing parents": func(t *testing.T) *pathHost {
		top := t.TempDir()
		return newPathHost(t, top, filepath.Join(top, "lib", "15", "main"))
	},
	"another file system": func(t *testing.T) *pathHost {
		top := mounts.NewSmall(t, 4<<20).Dir
		return newPathHost(t, top, filepath.Join(top, "main"))
	},
	"empty directory": func(t *testing.T) *pathHost {
		h := plainHost(t)
		must.OK(t, os.Mkdir(h.path, 0o755))
		return h
	},
	"fence": func(t *testing.T) *pathHost {
		h := plainHost(t).withOldCopy()
		must.OK(t, h.Delete(part, store.Quarantined, topicID))
		return h
	},
	"old copy":    func(t *testing.T) *pathHost { return plainHost(t).withOldCopy() },
	"mount point": mountHost,
	"fenced mount point": func(t *testing.T) *pathHost {
		h := mountHost(t).withOldCopy()
		must.OK(t, h.Delete(part, store.Quarantined, topicID))
		return h
	},
	"old copy in a mount point": func(t *testing.T) *pathHost { return mountHost(t).withOldCopy() },
}

// arrival is move 9 between two hosts.
type arrival struct {
	t        *testing.T
	from, to *pathHost
	warm     bool
}

// plan selects a warm move if that is wanted and possible.
func plan(t *testing.T, to *pathHost, warm bool) arrival {
	t.Helper()
	from := plainHost(t).serving("new")
	offer, err := from.Offer(t.Context(), part, 9)
	must.OK(t, err)
	before := to.contents()
	p, err := to.Preflight(t.Context(), part, *offer)
	if err != nil || len(p.Blockers) > 0 || p.Warm == strings.Contains(t.Name(), "old_copy_in_a_mount_point") {
		t.Fatalf("plan %+v: %v", p, err)
	}
	to.unchanged(before)
	return arrival{t, from, to, warm && p.Warm}
}

func (a arrival) stage() (store.Staging, store.Manifest) {
	a.t.Helper()
	m, err := a.from.Manifest(part, nil)
	must.OK(a.t, err)
	st, err := a.to.Stage(a.t.Context(), part, 9)
	must.OK(a.t, err)
	pull(a.t, a.from.Store, st, m)
	return st, m
}

func (a arrival) catchUp() {
	a.t.Helper()
	if !a.warm {
		st, m := a.stage()
		must.OK(a.t, st.(store.TreeStaging).Prepare(a.t.Context(), m))
		must.OK(a.t, st.Close())
		return
	}
	spec, err := a.from.StartReplication(a.t.Context(), part, 9)
	must.OK(a.t, err)
	source := store.Upstream{Spec: spec, Dial: func(ctx context.Context) (net.Conn, error) {
		return a.from.DialSource(ctx, part, 9)
	}}
	eventually.Holds(a.t, "the standby has caught up", func() bool {
		status, err := a.to.Standby(a.t.Context(), part, 9, source)
		must.OK(a.t, err)
		return status.Ready && status.Position == uint64(len("new\n"))
	})
}

func (a arrival) install() {
	a.t.Helper()
	ctx, pending := a.t.Context(), store.Pending{MoveID: 9, Handoff: 1}
	a.catchUp()
	must.OK(a.t, a.from.Freeze(ctx, part, token(1)))
	if a.warm {
		final, err := a.from.Replication(ctx, part, 9)
		must.OK(a.t, err)
		must.OK(a.t, a.to.ProveStandby(ctx, part, 9, *final))
		must.OK(a.t, a.to.InstallStandby(part, pending))
		return
	}
	st, m := a.stage()
	_, err := st.Finalize(ctx, m)
	must.OK(a.t, err)
	must.OK(a.t, st.Install(pending))
}

func (a arrival) rollBack() {
	a.t.Helper()
	must.OK(a.t, a.to.Rollback(part, 9))
	must.OK(a.t, a.from.Thaw(part, token(1)))
}

func (a arrival) complete() {
	a.t.Helper()
	if r, _ := a.to.stateOf(part).active(); r == nil {
		a.install()
	}
	must.OK(a.t, a.to.ConfirmFlip(part, 9))
	must.OK(a.t, a.to.Open(part, 2))
}

// reservationOnly stops after the first durable write of a move, and returns its reservation.
func (a arrival) reservationOnly() *pathReservation {
	a.t.Helper()
	ps := a.to.stateOf(part)
	c, err := a.to.surveyPath(ps, a.to.path)
	must.OK(a.t, err)
	c.Move = 9
	must.OK(a.t, a.to.markShared(c.record()))
	must.OK(a.t, a.to.root.saveReservation(ps, &c))
	return &c
}

// crashPoints bring a move to each state that a crash can leave on the destination.
var crashPoints = map[string]func(arrival){
	"reserved": func(a arrival) { a.reservationOnly() },
	"notice not written": func(a arrival) {
		c := a.reservationOnly()
		_, err := c.prepare()
		must.OK(a.t, err)
		must.OK(a.t, os.Truncate(c.files().notice(), 0))
	},
	"copying": arrival.catchUp,
	"standby fenced": func(a arrival) {
		a.catchUp()
		must.OK(a.t, a.to.lines.Close(a.t.Context(), linesPartition))
		must.OK(a.t, a.to.stateOf(part).reservation(9).fence())
	},
	"installed":   arrival.install,
	"rolled back": func(a arrival) { a.install(); a.rollBack() },
}

func eachArrival(t *testing.T, test func(*testing.T, arrival, func(arrival))) {
	for state, vacant := range vacantPaths {
		for method, warm := range map[string]bool{"file": false, "warm": true} {
			for point, reach := range crashPoints {
				t.Run(state+"/"+method+"/"+point, func(t *testing.T) {
					t.Parallel()
					test(t, plan(t, vacant(t), warm), reach)
				})
			}
		}
	}
}

func TestAMoveToAPathSurvivesCrashes(t *testing.T) {
	need.Slow(t)
	eachArrival(t, func(t *testing.T, a arrival, reach func(arrival)) {
		to := a.to
		reach(a)
		to.crash()
		a.complete()
		to.crash()
		must.OK(t, to.Open(part, 2))
		must.OK(t, to.lines.Write(t.Context(), linesPartition, "more"))
		has(t, filepath.Join(to.path, linestore.DataFile), "new\nmore\n")
		if info, err := os.Stat(to.path); err != nil || !a.warm && info.Mode().Perm() != 0o750 {
			t.Errorf("the directory has not got the source's mode: %v, %v", info, err)
		}
		if !strings.Contains(t.Name(), "old_copy") {
			return
		}
		old := to.old()
		has(t, filepath.Join(to.Where(old), linestore.DataFile), "old\n")
		if !old.PathReused || old.Enclosed != (to.top == to.path) {
			t.Errorf("the old copy is listed as %+v", old)
		}
		if m, err := to.Manifest(part, nil); err != nil || len(m.Files) != 2 {
			t.Errorf("a later move would copy %+v: %v", m.Files, err)
		}
		must.OK(t, to.Delete(part, store.Quarantined, topicID))
		has(t, filepath.Join(to.path, linestore.DataFile), "new\nmore\n")
		for path := range to.contents() {
			if name := strings.ToLower(filepath.Base(path)); strings.Contains(name, "away") ||
				strings.Contains(name, "naradctl") || name == "only-old" {
				t.Errorf("%s is left", path)
			}
		}
	})
}

func TestACancelledMoveRestoresItsPath(t *testing.T) {
	need.Slow(t)
	eachArrival(t, func(t *testing.T, a arrival, reach func(arrival)) {
		to, before := a.to, a.to.contents()
		reach(a)
		to.crash()
		if r, _ := to.stateOf(part).active(); r != nil {
			a.rollBack()
		}
		// A crash before the reservation is removed repeats the restoration.
		ps := to.stateOf(part)
		must.OK(t, to.retireStandby(ps))
		must.OK(t, to.restorePath(ps, ps.reservation(9)))
		to.crash()
		must.OK(t, to.DropStaging(part, 9))
		to.crash()
		to.unchanged(before)
		copies, _ := to.Copies()
		if slices.ContainsFunc(copies, func(c store.Copy) bool { return c.Identity == 9 }) {
			t.Errorf("copies: %+v", copies)
		}
		if strings.Contains(t.Name(), "old_copy") {
			must.OK(t, to.Recovery(part).Reinstate(topicID))
			must.OK(t, to.Open(part, 3))
			has(t, filepath.Join(to.path, linestore.DataFile), "old\n")
		}
	})
}

func TestAnOccupiedPathIsRefused(t *testing.T) {
	write := func(path, text string) {
		must.OK(t, os.MkdirAll(filepath.Dir(path), 0o755))
		must.OK(t, os.WriteFile(path, []byte(text), 0o600))
	}
	for want, occupy := range map[string]func(h *pathHost){
		`holds ".hidden"`:  func(h *pathHost) { write(filepath.Join(h.path, ".hidden"), "data") },
		"main is a file":   func(h *pathHost) { write(h.path, "an operator's note") },
		"parent is a file": func(h *pathHost) { write(h.top+"/parent", "x"); h.path = h.top + "/parent/a/b" },
		"fence of other":   func(h *pathHost) { write(h.path, movedNotice("other/0")+"\n") },
		"read that file":   func(h *pathHost) { write(h.path, fmt.Sprintf(whyClosed, h.path+".away")+"\n") },
		"already exists":   func(h *pathHost) { write(h.path+".away-9/file", "data") },
		"agent's own":      func(h *pathHost) { h.path = filepath.Join(h.opts.Dir, "active", "x") },
		"clean, absolute":  func(h *pathHost) { h.path += "/../main" },
		"longer than":      func(h *pathHost) { h.path += strings.Repeat("x", maxBaseName) },
		"resolves to": func(h *pathHost) {
			must.OK(t, os.Symlink(t.TempDir(), h.path))
			h.path += "/db"
		},
		"cannot be resolved": func(h *pathHost) { must.OK(t, os.Symlink("nowhere", h.path)) },
		"belongs to db/0": func(h *pathHost) {
			write(filepath.Join(h.path, "file"), "data")
			must.OK(t, h.CreateAt(cluster.PartitionID{Topic: 5}, 5, h.path))
		},
		"is among them": func(h *pathHost) {
			h.opts.AgentDir = filepath.Join(t.TempDir(), "link")
			must.OK(t, os.Symlink(h.top, h.opts.AgentDir))
		},
		"data directory of a controller": func(h *pathHost) {
			write(filepath.Join(h.path, "LOCK"), "")
			write(filepath.Join(h.path, "store-id"), "id")
			h.path += "/new/db"
		},
		"holds a copy of": func(h *pathHost) {
			write(filepath.Join(h.path, "file"), "data")
			must.OK(t, h.CreateAt(cluster.PartitionID{Topic: 5}, 5, h.path))
			h.path += "/inside"
		},
		`holds "restored"`: func(h *pathHost) {
			h.withOldCopy()
			must.OK(t, os.Remove(h.path))
			write(filepath.Join(h.path, "restored"), "data")
		},
	} {
		h := plainHost(t)
		occupy(h)
		before := h.contents()
		_, stageErr := h.Stage(t.Context(), part, 9)
		_, standbyErr := h.Standby(t.Context(), part, 9, store.Upstream{})
		for _, err := range []error{stageErr, standbyErr} {
			if cluster.ReasonOf(err) != cluster.ReasonBlocked || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want a blocker with %q", err, want)
			}
		}
		must.OK(t, h.DropStaging(part, 9))
		h.unchanged(before)
	}
}

// An operator whose source has died may restore a backup at the path, and only then cancel the move.
func TestI9ABackupRestoredAtThePathOfAMoveIsKept(t *testing.T) {
	for _, warm := range []bool{false, true} {
		for _, reach := range []func(arrival){arrival.catchUp, arrival.install} {
			a := plan(t, plainHost(t), warm)
			to := a.to
			reach(a)
			must.OK(t, to.lines.Close(t.Context(), linesPartition))
			must.OK(t, os.Rename(to.path, filepath.Join(t.TempDir(), "put aside")))
			must.OK(t, os.Mkdir(to.path, 0o700))
			must.OK(t, os.WriteFile(filepath.Join(to.path, linestore.DataFile), []byte("restored\n"), 0o600))
			if _, _, err := to.PreviewRestored(t.Context(), "other/0", to.path); err == nil {
				t.Error("another partition can adopt the destination of a move")
			}
			to.crash()
			must.OK(t, to.Rollback(part, 9))
			if _, err := to.Stage(t.Context(), part, 9); cluster.ReasonOf(err) != cluster.ReasonBlocked {
				t.Errorf("the move continues: %v", err)
			}
			must.OK(t, to.DropStaging(part, 9))
			must.OK(t, to.CreateAt(part, 12, to.path))
			must.OK(t, to.Open(part, 3))
			must.OK(t, to.lines.Read(t.Context(), linesPartition, "restored"))
		}
	}
}

func TestABackupReplacesACopyAtItsPath(t *testing.T) {
	for name, prepare := range map[string]func(h *pathHost){
		"over the files that a move brought": func(h *pathHost) {
			plan(t, h, false).complete()
			must.OK(t, os.WriteFile(filepath.Join(h.path, linestore.DataFile), []byte("restored\n"), 0o600))
			must.OK(t, h.Quarantine(part, 9))
		},
		"in place of the fence": func(h *pathHost) {
			must.OK(t, os.Remove(h.path))
			must.OK(t, os.Mkdir(h.path, 0o700))
			must.OK(t, os.WriteFile(filepath.Join(h.path, linestore.DataFile), []byte("restored\n"), 0o600))
		},
	} {
		h := plainHost(t).withOldCopy()
		prepare(h)
		if h.stateOf(part).at(copyLocation{store.Quarantined, 9}) == nil {
			_, _, err := h.PreviewRestored(t.Context(), "db/0", h.path)
			must.OK(t, err)
		}
		must.OK(t, h.CreateAt(part, 12, h.path))
		h.crash()
		must.OK(t, h.Open(part, 3))
		if copies, _ := h.Copies(); len(copies) != 2 {
			t.Errorf("%s: copies %+v", name, copies)
		}
		has(t, filepath.Join(h.Where(h.old()), linestore.DataFile), "old\n")
		must.OK(t, h.Delete(part, store.Quarantined, topicID))
		must.OK(t, h.lines.Read(t.Context(), linesPartition, "restored"))
	}
}

func TestAFencedMountPointIsNotAdopted(t *testing.T) {
	h := mountHost(t)
	plan(t, h, false).complete()
	must.OK(t, h.Quarantine(part, 9))
	if _, _, err := h.Inspect(t.Context(), "other", h.path); err == nil || !strings.Contains(err.Error(), "is fenced") {
		t.Errorf("got %v", err)
	}
}

func FuzzReadNotice(f *testing.F) {
	f.Add(movedNotice("db/0") + "\n")
	f.Add(whyMoved + "\nsecret")
	f.Add("password")
	at := fencedBeside(filepath.Join(f.TempDir(), "main"), "")
	f.Add(fmt.Sprintf(whyArriving, at.away) + "\n")
	f.Fuzz(func(t *testing.T, content string) {
		must.OK(t, os.WriteFile(at.data, []byte(content), 0o600))
		text, ok := readNotice(at)
		ours := strings.HasPrefix(content, "naradctl-plane ") || strings.HasPrefix(content, "This ")
		if !strings.HasPrefix(content, text) || !ok && text != "" || text != "" && !ours {
			t.Errorf("%q is read as %q, %t", content, text, ok)
		}
	})
}

func TestAnOccupiedPathNamesItsServerAndIsNotToBeEmptied(t *testing.T) {
	h := plainHost(t)
	must.OK(t, os.MkdirAll(h.path, 0o755))
	file, err := os.Create(filepath.Join(h.path, "table"))
	must.OK(t, err)
	server := exec.CommandContext(t.Context(), "sleep", "600")
	server.Stdout = file
	must.OK(t, errors.Join(server.Start(), file.Close()))
	want := func(text string) {
		t.Helper()
		err := h.CheckDirectory(part, h.path)
		if err == nil || !strings.HasSuffix(err.Error(), text+": choose another directory or node") {
			t.Errorf("got %v, want %q", err, text)
		}
	}
	want(fmt.Sprintf("is in use by sleep (process %d)", server.Process.Pid))
	must.OK(t, server.Process.Kill())
	_ = server.Wait() // it reports the kill
	want("may belong to another service")
}
