package fsm

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

func TestRepeatedEventsAreWrittenOnceWithoutARevision(t *testing.T) {
	m := openTest(t, vfs.NewMem())
	note := func(results ...string) {
		notes := &storagev1.NoteEvents{}
		for _, result := range results {
			notes.Events = append(notes.Events,
				&storagev1.NoteEvent{Kind: uint32(cluster.EventCopyDeleted), Subject: "orders/0", Result: result})
		}
		cmd := Command(notes)
		cmd.Actor = ActorRecord(actorNamed("agent"))
		if r := do(t, m, cmd); r.Err != nil || r.Changed {
			t.Fatalf("%+v", r)
		}
	}
	updated := m.Updated()
	note("copy 1")
	select {
	case <-updated:
	default:
		t.Error("watchers of the events were not woken")
	}
	note("copy 1", "copy 2")
	m.Read(func(r Reader) {
		if events, _, newest := r.Events(0, 0, nil); newest != 2 || events[1].Result != "copy 2" {
			t.Errorf("%+v", events)
		}
	})
}

func TestOnlyAChangedHoldOfAdoptedDataNeedsLevel4(t *testing.T) {
	s := cluster.DefaultSettings()
	for _, level := range []Level{FirstLevel, 4} {
		record := SettingsRecord(s)
		if got := LevelOf(Command(&storagev1.SetSettings{Settings: record})); got != level || settings(record) != s {
			t.Errorf("%s needs level %d and comes back as %s", s.ReclaimAdoptedAfter, got,
				settings(record).ReclaimAdoptedAfter)
		}
		s.ReclaimAdoptedAfter = 0
	}
}
