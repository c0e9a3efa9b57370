package fsm

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

var release = flag.Bool("release", false, "record the fields of the newest level")

// testdata/fields-N.txt lists the fields of commands and records when level N was released. A later field must declare
// its level, or older controllers would stop at the first command that sets it. The fields of a new message need no
// level, because the field that holds the message has one.
func TestNewFieldsHaveTheirLevel(t *testing.T) {
	released := map[string]Level{}
	holders := map[string]Level{} // the level that introduced each message
	for l := FirstLevel; ; l++ {
		list, err := os.ReadFile(filepath.Join("testdata", fmt.Sprintf("fields-%d.txt", l)))
		if err != nil {
			if l == FirstLevel {
				t.Fatal(err)
			}
			break
		}
		for _, line := range strings.Fields(string(list)) {
			holder := line[:strings.LastIndexByte(line, '.')]
			released[line] = cmp.Or(released[line], l)
			holders[holder] = cmp.Or(holders[holder], l)
		}
	}
	now := map[string]bool{}
	for _, m := range messages() {
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			name := fmt.Sprintf("%s=%d:%s", strings.TrimPrefix(string(f.FullName()), "naradplane.storage.v1."),
				f.Number(), f.Kind())
			now[name] = true
			since := max(holders[string(m.Name())], fieldLevels()[f.FullName()])
			switch was, ok := released[name]; {
			case ok && since != was:
				t.Errorf("%s is there since level %d, not %d", name, was, since)
			case !ok && holders[string(m.Name())] != 0 && since != NewestLevel:
				t.Errorf("%s is new: give it [(since) = %d]", name, NewestLevel)
			}
		}
	}
	if *release {
		list := strings.Join(slices.Sorted(maps.Keys(now)), "\n") + "\n"
		must.OK(t, os.WriteFile(fmt.Sprintf("testdata/fields-%d.txt", NewestLevel), []byte(list), 0o644))
	}
	for name := range released {
		if !now[name] {
			t.Errorf("%s was released and is in stored data, but has been removed or changed", name)
		}
	}
}

func TestLevelOf(t *testing.T) {
	for _, tc := range []struct {
		cmd  *storagev1.Command
		want Level
	}{
		{Command(&storagev1.Noop{}), 1},
		{Command(&storagev1.SetSettings{Settings: SettingsRecord(cluster.DefaultSettings())}), 1},
		{Command(&storagev1.NoteEvent{}), 2},
	} {
		if got := LevelOf(tc.cmd); got != tc.want {
			t.Errorf("%v needs level %d, want %d", tc.cmd, got, tc.want)
		}
	}
}

func raise(level Level, controllers ...string) *storagev1.Command {
	return &storagev1.Command{NowUnixNano: 1, Actor: ActorRecord(actorNamed("leader")),
		Command: &storagev1.Command_RaiseLevel{
			RaiseLevel: &storagev1.RaiseLevel{Level: uint32(level), Controllers: controllers}}}
}

// The level is raised only if the command lists every controller. One that joined after the others were asked has not
// reported its level.
func TestRaiseLevelRequiresAllControllers(t *testing.T) {
	fs := vfs.NewMem()
	m := openTest(t, fs)
	level := func() (l Level) {
		m.Read(func(r Reader) { l = r.Level() })
		return l
	}
	for i, name := range []string{"ctl-1", "ctl-2"} {
		do(t, m, Command(&storagev1.PutController{
			Name: name, RaftId: uint64(i + 1), Address: "a:1", StoreId: name}))
	}
	if r := do(t, m, raise(2, "ctl-1")); cluster.ReasonOf(r.Err) != cluster.ReasonBlocked ||
		!strings.Contains(r.Err.Message, "ctl-2") {
		t.Errorf("without ctl-2: %+v", r)
	}
	if l := level(); l != FirstLevel {
		t.Errorf("level %d after a refusal", l)
	}
	if r := do(t, m, raise(2, "ctl-2", "ctl-1")); r.Err != nil || !r.Changed {
		t.Errorf("with both: %+v", r)
	}
	if r := do(t, m, raise(1, "ctl-1", "ctl-2")); r.Err != nil || r.Changed || level() != 2 {
		t.Errorf("back to 1: %+v, level %d", r, level())
	}
	must.OK(t, m.Close())
	m = openTest(t, fs)
	if level() != 2 {
		t.Errorf("level %d after a restart", level())
	}
	// An unsupported level is fatal, both in a log entry and in the stored state.
	b := mustEncode(t, raise(NewestLevel+1, "ctl-1", "ctl-2"))
	if _, err := m.Apply([]Entry{{Index: m.AppliedIndex() + 1, Command: b}}); err == nil ||
		!strings.Contains(err.Error(), "run the version") {
		t.Errorf("a newer level was applied: %v", err)
	}
	if err := newState(1).loadMeta(keyLevel, value64(uint64(NewestLevel)+1)); err == nil ||
		!strings.Contains(err.Error(), "run the version") {
		t.Errorf("a newer level was loaded: %v", err)
	}
}

func TestNotedEvent(t *testing.T) {
	m := openTest(t, vfs.NewMem())
	r := do(t, m, &storagev1.Command{NowUnixNano: 1, Actor: ActorRecord(actorNamed("leader")),
		Command: &storagev1.Command_NoteEvent{NoteEvent: &storagev1.NoteEvent{
			Kind: uint32(cluster.EventNodeReturned), Subject: "n1", Nodes: []string{"n1"}, Result: "seen",
		}}})
	if r.Err != nil || !r.Changed {
		t.Fatalf("%+v", r)
	}
	m.Read(func(rd Reader) {
		events, _, _ := rd.Events(0, 0, nil)
		if len(events) != 1 || events[0].Subject != "n1" || events[0].Result != "seen" ||
			!slices.Equal(events[0].Nodes, []cluster.NodeID{"n1"}) {
			t.Errorf("%+v", events)
		}
	})
}

// Replicas of the previous release write the original text, so it may change only with the level.
func TestEventTextChangesWithTheLevel(t *testing.T) {
	for level, want := range map[Level]string{2: "grants are needed from now on", 3: "access control enabled"} {
		m := openTest(t, vfs.NewMem())
		do(t, m, raise(level))
		enforce := Command(&storagev1.SetAccess{Access: &storagev1.AccessRecord{Enforced: true}})
		enforce.Actor = ActorRecord(actorNamed("leader"))
		do(t, m, enforce)
		m.Read(func(r Reader) {
			if events, _, _ := r.Events(0, 0, nil); len(events) != 1 || events[0].Result != want {
				t.Errorf("level %d: %+v", level, events)
			}
		})
	}
}
