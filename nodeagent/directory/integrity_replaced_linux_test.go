package directory

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// anchored is a driver whose file "control" is an anchor and holds the generation. It may have a second anchor.
type anchored struct {
	*notes
	contract.Hooks
}

func newAnchored() anchored {
	n := newNotes()
	return anchored{n, contract.HooksOf(n)}
}

func (anchored) Traits() contract.Traits { return contract.Traits{KnowsFiles: true} }

func (anchored) Anchors(p driver.Partition) []string {
	if exists(filepath.Join(p.Directory, "journal-enabled")) {
		return []string{"control", "journal"}
	}
	return []string{"control"}
}

func (anchored) IsServer(name string) bool { return name == "database" }

func (anchored) Generation(p driver.Partition) uint64 {
	text, _ := os.ReadFile(filepath.Join(p.Directory, "control"))
	n, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	return n
}

// movingCopy is a copy that arrived with move 8, has a backup, and is being read by move 9.
type movingCopy struct {
	*testing.T
	s    *Store
	opts Options
	root string
}

func newMovingCopy(t *testing.T, d driver.Driver) *movingCopy {
	c := &movingCopy{T: t, root: t.TempDir()}
	c.opts = Options{
		Dir: t.TempDir(), Driver: d, Unwatched: true,
		Name: func(cluster.PartitionID) (string, bool) { return "db/0", true },
	}
	c.sh(`mkdir -p db/sub; touch db/sub/notes; echo 1 >db/control
		touch -d "1 hour ago" db/*; cp -a db backup; echo 2 >db/control`)
	var err error
	c.s, err = Open(c.opts)
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, c.s.Shutdown()) })
	must.OK(t, errors.Join(c.s.CreateAt(part, 8, filepath.Join(c.root, "db")), c.s.Open(part, 1)))
	_, err = c.s.Offer(t.Context(), part, 9)
	must.OK(t, err)
	return c
}

func (c *movingCopy) sh(script string) {
	c.Helper()
	shell(c.T, c.root, script)
}

func (c *movingCopy) restartAgent() {
	c.Helper()
	must.OK(c.T, c.s.Shutdown())
	var err error
	c.s, err = Open(c.opts)
	must.OK(c.T, err)
	must.OK(c.T, c.s.Open(part, 1))
}

// wantVouched checks every answer on which another node deletes or overwrites its copy.
func (c *movingCopy) wantVouched(when string, want bool) {
	c.Helper()
	_, confirmErr := c.s.ConfirmCopy(c.Context(), part, 8, 0)
	_, offerErr := c.s.Offer(c.Context(), part, 9)
	_, manifestErr := c.s.Manifest(part, nil)
	lost, lostErr := c.s.LostWrites(part, 9)
	if lost {
		lostErr = errors.New("lost")
	}
	errs := map[string]error{"confirm": confirmErr, "offer": offerErr, "manifest": manifestErr, "result": lostErr}
	if !want {
		errs["freeze"] = c.s.Freeze(c.Context(), part, token(1))
	}
	for call, err := range errs {
		if (err == nil) != want {
			c.Errorf("%s: %s returns %v", when, call, err)
		}
	}
}

func TestI9RestoredFilesVouchForNoOtherCopy(t *testing.T) {
	for name, test := range map[string]struct {
		script          string
		named, replaced bool
	}{
		"another directory":   {"mv db old; cp -r backup db", false, true},
		"emptied and copied":  {"mkdir old; mv db/* old; cp -a backup/. db", false, true},
		"anchor replaced":     {"cp db/control new; mv new db/control", true, true},
		"rolled back":         {"cat backup/control >db/control", true, true},
		"checkpoint":          {"echo 3 >db/control", true, false},
		"one file restored":   {"mv backup/control db/control", false, false},
		"all files rewritten": {"cp -r db new; mkdir old; mv db/* old; mv new/* db", false, false},
	} {
		for _, noticedBy := range []string{"look", "restart"} {
			t.Run(name+"/"+noticedBy, func(t *testing.T) {
				var d driver.Driver = newNotes()
				if test.named {
					d = newAnchored()
				}
				c := newMovingCopy(t, d)
				c.wantVouched("before", true)
				c.sh(test.script)
				c.wantVouched("immediately", !test.replaced)
				if noticedBy == "look" {
					c.s.Look()
				} else {
					c.restartAgent()
				}
				// The service's work hides both the old times and the old generation.
				c.sh("touch db/*; echo 9 >db/control")
				c.restartAgent()
				c.wantVouched("later", !test.replaced)

				// A later move proceeds, and its destination inherits the doubt. An operator can discard the old copy.
				offer, err := c.s.Offer(t.Context(), part, 10)
				must.OK(t, err)
				if (offer.Replaced == 9) != test.replaced {
					t.Errorf("the offer names move %d", offer.Replaced)
				}
				_, err = c.s.ConfirmCopy(t.Context(), part, 0, 0)
				must.OK(t, err)
				must.OK(t, c.s.Freeze(t.Context(), part, store.FreezeToken{MoveID: 10, Handoff: 1}))
			})
		}
	}
}

func TestAnOriginalThatReturnsIsRecognized(t *testing.T) {
	c := newMovingCopy(t, newAnchored())
	for _, script := range []string{"mv db disk", "mkdir db"} {
		c.sh(script)
		c.s.Look()
		c.wantVouched(script, false)
	}
	c.sh("rmdir db; mv disk db")
	c.s.Look()
	c.wantVouched("mounted again", true)
}

// persistent is a driver that writes a file "state" of its own, and keeps its data in "sub".
type persistent struct{ anchored }

func (persistent) OwnsFile(name string) bool { return name == "state" }

func (d persistent) Extras() contract.Extras { return contract.Extras{LacksData: d.LacksData} }

func (persistent) LacksData(p driver.Partition) bool {
	return !exists(filepath.Join(p.Directory, "sub"))
}

func TestALossLastsUntilAnotherDirectoryTakesThePath(t *testing.T) {
	c := newMovingCopy(t, persistent{newAnchored()})
	c.s.opts.Starts = true
	for _, step := range []struct {
		what, script string
		lost         bool
	}{
		{"intact", "true", false},
		{"unmounted", "mv db disk; mkdir db", true},
		{"the state was written again", "touch db/state", true},
		{"data was written again", "mkdir db/sub", true},
		{"mounted again", "mv db mountpoint; mv disk db", false},
	} {
		c.sh(step.script)
		c.s.integrity.refresh(c.s.stateOf(part))
		if err := c.s.stateOf(part).integrity.loss(); (err != nil) != step.lost {
			t.Fatalf("%s: got %v", step.what, err)
		}
	}
}

func TestI9AGenerationIsComparedWithTheHighestSeen(t *testing.T) {
	c := newMovingCopy(t, newAnchored())
	c.sh("echo 5 >db/control")
	c.s.Look()
	c.sh("echo 4 >db/control")
	c.restartAgent()
	c.wantVouched("restored from a backup of the move's time", false)
}

func TestI9AnchorsFollowTheConfiguration(t *testing.T) {
	c := newMovingCopy(t, newAnchored())
	for _, script := range []string{
		"touch db/journal db/journal-enabled", "rm db/journal-enabled", "rm db/journal",
		"touch db/journal db/journal-enabled",
	} {
		c.sh(script)
		c.s.Look()
		c.wantVouched(script, true)
	}
	c.sh("touch new; mv new db/journal")
	c.wantVouched("the new anchor was replaced", false)
}

func TestI9AnEmptySampleIsRepeated(t *testing.T) {
	dir := t.TempDir()
	p, d := driver.Partition{Directory: dir}, newNotes()
	f := takeFingerprint(d, p)
	must.OK(t, os.WriteFile(filepath.Join(dir, "dump"), nil, 0o600))
	if f = f.follow(d, p, false); f == nil || len(f.Anchors) != 1 {
		t.Errorf("got %+v", f)
	}
}

// startRestore starts a process that keeps a file in dir open for writing.
func startRestore(t *testing.T, dir string) {
	tool := exec.CommandContext(t.Context(), "sh", "-c", "exec 3>>.partial; echo; exec sleep 600")
	tool.Dir = dir
	out, err := tool.StdoutPipe()
	must.OK(t, errors.Join(err, tool.Start()))
	t.Cleanup(func() { _ = tool.Wait() }) // the context has killed it
	_, err = out.Read(make([]byte, 1))
	must.OK(t, err)
}

// stopService leaves the copy open, with a service that the agent would start.
func (c *movingCopy) stopService() {
	must.OK(c.T, c.s.opts.Driver.Close(c.Context(), driver.Partition{Directory: filepath.Join(c.root, "db")}))
	c.s.opts.Starts = true
}

// Copying tools set a file's time last.
func TestI9ARestoreInProgressIsNotMirrored(t *testing.T) {
	c := newMovingCopy(t, newNotes())
	c.stopService()
	c.sh("mkdir old; mv db/* old; touch db/.partial")
	if _, err := c.s.Manifest(part, nil); err == nil || !strings.Contains(err.Error(), "half restored") {
		t.Errorf("got %v", err)
	}
	startRestore(t, filepath.Join(c.root, "db"))
	c.s.opts.Maintenance = func() bool { return true }
	c.wantWithheld()
	// A later move has nothing to lose.
	_, err := c.s.Offer(t.Context(), part, 10)
	must.OK(t, err)
	_, err = c.s.Manifest(part, nil)
	must.OK(t, err)
}

func TestI9ARestoreThatHasNotReachedAnAnchorIsNotMirrored(t *testing.T) {
	c := newMovingCopy(t, newAnchored())
	c.stopService()
	startRestore(t, filepath.Join(c.root, "db"))
	c.wantWithheld()
}

func (c *movingCopy) wantWithheld() {
	c.Helper()
	_, confirmErr := c.s.ConfirmCopy(c.Context(), part, 8, 0)
	_, manifestErr := c.s.Manifest(part, nil)
	_, lostErr := c.s.integrity.lostWrites(c.s.stateOf(part), 9)
	if confirmErr == nil || manifestErr == nil || lostErr == nil {
		c.Errorf("confirm: %v; manifest: %v; result: %v", confirmErr, manifestErr, lostErr)
	}
}

func TestI2ARestoreInMaintenanceDoesNotStartTheService(t *testing.T) {
	l := redis(t)
	l.expectEnded(false)
	l.maintenance = true
	l.kill()
	l.expectEnded(true)
	startRestore(t, filepath.Join(l.root.activeDir(part), dataName))
	if err := l.Open(part, 1); err == nil || !strings.Contains(err.Error(), "maintenance") {
		t.Errorf("got %v", err)
	}
}

func TestI2AFailedMoveDoesNotStartAServiceThatIsDownForMaintenance(t *testing.T) {
	l := redis(t)
	l.expectEnded(false)
	l.maintenance = true
	must.OK(t, errors.Join(l.Freeze(t.Context(), part, token(1)), l.Thaw(part, token(1))))
	l.expectEnded(false) // it was running
	l.kill()
	l.expectEnded(true)
	must.OK(t, errors.Join(l.Freeze(t.Context(), part, token(2)), l.Thaw(part, token(2))))
	l.expectEnded(true)
	l.maintenance = false
	must.OK(t, l.Open(part, 1))
	l.expectEnded(false)
}

func TestASampleFollowsOnlyAnUninterruptedService(t *testing.T) {
	dir := t.TempDir()
	p, d := driver.Partition{Directory: dir}, newNotes()
	must.OK(t, os.WriteFile(filepath.Join(dir, "1.log"), nil, 0o600))
	f := takeFingerprint(d, p)
	must.OK(t, os.Rename(filepath.Join(dir, "1.log"), filepath.Join(dir, "2.log")))
	if f.follow(d, p, false) != f || f.follow(d, p, true).lostAnchors(dir) {
		t.Errorf("got %+v and %+v", f.follow(d, p, false), f.follow(d, p, true))
	}
}

// A destination that restarts during the freeze gets no offer.
func TestI9AFileMoveCarriesAReplacement(t *testing.T) {
	c := newMovingCopy(t, newNotes())
	c.sh("mv db old; cp -r backup db")
	must.OK(t, c.s.StopReplication(part, 10))
	must.OK(t, c.s.opts.Driver.Close(t.Context(), driver.Partition{Directory: filepath.Join(c.root, "db")}))
	must.OK(t, c.s.Freeze(t.Context(), part, store.FreezeToken{MoveID: 10, Handoff: 1}))
	m, err := c.s.Manifest(part, nil)
	must.OK(t, err)
	dst := open(t, t.TempDir(), newNotes())
	st, err := dst.Stage(t.Context(), part, 10)
	must.OK(t, err)
	pull(t, c.s, st, m)
	_, err = st.Finalize(t.Context(), m)
	must.OK(t, errors.Join(err, st.Install(store.Pending{MoveID: 10}), dst.ConfirmFlip(part, 10), dst.Open(part, 2)))
	for move, want := range map[cluster.MoveID]error{8: errReplaced, 10: nil} {
		if _, err := dst.ConfirmCopy(t.Context(), part, move, 0); err != want {
			t.Errorf("the copy of move %d: got %v", move, err)
		}
	}
}
