package storedirs

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// host is a directory with an agent's data directory and disks.
type host struct {
	*testing.T
	root    string
	history History
	former  []string
}

func newHost(t *testing.T) *host {
	h := &host{T: t, root: t.TempDir()}
	h.run("mkdir data")
	return h
}

func (h *host) run(script string) {
	h.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = h.root
	if out, err := cmd.CombinedOutput(); err != nil {
		h.Fatalf("%s: %v: %s", script, err, out)
	}
}

// start does what an agent does for the stores in dirs, which are separated by spaces.
func (h *host) start(dirs string) *Ledger {
	h.Helper()
	l := &Ledger{
		DataDir: filepath.Join(h.root, "data"), Configured: map[string][]string{}, Log: zap.NewNop(),
		Former: func() ([]string, error) { return h.former, nil },
	}
	for dir := range strings.FieldsSeq(dirs) {
		store := filepath.Base(dir)
		l.Configured[store] = append(l.Configured[store], filepath.Join(h.root, dir))
	}
	must.OK(h, l.Load(func() (History, error) { return h.history, nil }))
	for store := range l.Configured {
		if dir, mayOpen := l.Dir(store); mayOpen {
			next := examine(store, dir).starts + 1
			must.OK(h, os.MkdirAll(filepath.Join(dir, "active"), 0o700))
			must.OK(h, os.WriteFile(filepath.Join(dir, StartsName), strconv.AppendUint(nil, next, 10), 0o600))
			_, err := l.Started(store, next)
			must.OK(h, err)
		}
	}
	l.Check()
	return l
}

func (h *host) wantMissing(l *Ledger, want string) {
	h.Helper()
	var got []string
	for _, m := range l.Missing() {
		got = append(got, strings.TrimPrefix(m.Dir, h.root+"/"))
	}
	if !slices.Equal(got, strings.Fields(want)) {
		h.Fatalf("missing are %q, want %q", got, want)
	}
}

const unmount = "mv disk away; mkdir disk; "

func TestRestartAfterAChange(t *testing.T) {
	for name, c := range map[string]struct{ change, configured, missing, check string }{
		"unmounted":           {unmount, "disk/a disk/b", "disk/a", "rmdir disk"},
		"no mount point":      {"mv disk away", "disk/a", "disk/a", "test ! -e disk"},
		"one store unmounted": {"mv disk/a away; mkdir disk/a", "disk/a disk/c", "disk/a", "test -e disk/c/starts"},
		"no counter":          {"rm disk/a/starts", "disk/a", "disk/a", "test ! -e disk/a/starts"},
		"unreadable":          {"mv disk away; ln -s disk disk", "disk/a", "disk/a", ""},
		"store underneath":    {unmount + "mkdir disk/a; printf 1 >disk/a/starts", "disk/a", "disk/a", ""},
		"default location":    {unmount, "disk/a other/a", "disk/a", "test ! -e other"},
		"rolled back":         {"printf 1 >disk/a/starts", "disk/a", "disk/a", ""},
		"rollback accepted":   {"printf 1 >disk/a/starts; >data/give-up-store-a", "disk/a", "", "ls disk/a/active/1-0"},
		"unused store lost":   {"rm -r disk/b", "disk/a disk/b", "", "test -e disk/b/starts"},
		"dropped, unmounted":  {unmount, "", "disk/a", ""},
		"dropped, removed":    {"rm -r disk/a", "", "", ""},
		"another stores_dir":  {unmount, "other/a", "disk/a", "test -e other/a/starts"},
		"relocated":           {"mv disk other", "other/a", "", ""},
		"dropped, given up":   {unmount + "touch data/give-up-store-a", "", "", ""},
		"another given up":    {unmount + "touch data/give-up-store-b", "disk/a disk/b", "disk/a", ""},
		"given up":            {unmount + "touch data/give-up-store-a", "disk/a", "", "grep -x 4 disk/a/starts"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.start("disk/a disk/b")
			must.OK(t, h.start("disk/a disk/b").Use("a"))
			h.run("mkdir disk/a/active/1-0; " + c.change)
			for range 2 {
				h.wantMissing(h.start(c.configured), c.missing)
			}
			h.run(c.check)
		})
	}
}

func TestUnmountWhileRunning(t *testing.T) {
	h := newHost(t)
	h.run("touch data/give-up-store-a") // it must not apply to a later loss
	l := h.start("disk/a disk/b")
	must.OK(t, l.Use("a"))
	h.run("mkdir disk/a/active/1-0; " + unmount)
	if l.Use("a") == nil || l.Use("b") == nil {
		t.Error("a copy may be created on the bare mount point")
	}
	l.Check()
	h.wantMissing(l, "disk/a")
	h.wantMissing(h.start("disk/a"), "disk/a")

	h.run("rmdir disk; mv away disk; rmdir disk/a/active/1-0")
	l.Check()
	h.wantMissing(l, "")
	l.Check()
	h.run(unmount)
	h.wantMissing(h.start("disk/a"), "") // its last copy was gone
}

func TestFailedSaveIsRepeated(t *testing.T) {
	h := newHost(t)
	l := h.start("disk/a")
	h.run("mkdir -p data/" + ledgerName + ".tmp/obstacle")
	must.OK(t, l.Use("a"))
	h.run("rm -r data/*.tmp; " + unmount)
	l.Check()
	h.wantMissing(h.start("disk/a"), "disk/a")
}

func TestDataOfEarlierReleases(t *testing.T) {
	used, moving := History{Used: []string{"a"}}, History{Moving: []string{"a"}}
	for name, c := range map[string]struct {
		history                     History
		listed, configured, missing string
	}{
		"never used":            {History{}, "disk/a", "disk/a", ""},
		"unmounted":             {used, "disk/a", "disk/a", "disk/a"},
		"unmounted, no list":    {used, "", "disk/a", "disk/a"},
		"removed long ago":      {used, "disk/a", "", ""},
		"dropped during a move": {moving, "disk/a", "", "disk/a"},
		"dropped, no list":      {moving, "", "", "STORES_DIR/a"},
		"another stores_dir":    {moving, "disk/a", "other/a", "disk/a"},
		"relocated":             {moving, "disk/a", "moved/a", ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.run("mkdir -p moved/a/active/1-0; printf 3 >moved/a/starts")
			if h.history = c.history; c.listed != "" {
				h.former = []string{filepath.Join(h.root, c.listed)}
			}
			for range 2 {
				h.wantMissing(h.start(c.configured), c.missing)
			}
		})
	}
}
