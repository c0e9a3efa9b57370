package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// The cache of recent revisions is limited by the number of changes, and watches still get the whole history.
func TestRecentChangesAreBounded(t *testing.T) {
	m := openTest(t, vfs.NewMem())
	do(t, m, registerCmd("n1", "s1", 1))
	const each, topics = 40_000, 5
	owners := slices.Repeat([]string{"n1"}, each)
	for i := range topics {
		r := do(t, m, Command(&storagev1.CreateTopic{Name: fmt.Sprint("t", i), Owners: owners}))
		if r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	held := 0
	for _, rc := range m.mu.state.recent {
		held += len(rc.Changes)
	}
	if held != m.mu.state.recentChangeCount || held > recentChanges+each+1 || held < each {
		t.Errorf("%d changes are in memory and %d counted, want at most %d beside the newest revision's",
			held, m.mu.state.recentChangeCount, recentChanges)
	}
	var got []int
	for after := cluster.Revision(0); ; {
		rcs, err := m.Changes(after, 2)
		must.OK(t, err)
		if len(rcs) == 0 {
			break
		}
		for _, rc := range rcs {
			if rc.Revision != after+1 {
				t.Fatalf("revision %d follows %d", rc.Revision, after)
			}
			after = rc.Revision
			got = append(got, len(rc.Changes))
		}
	}
	want := append([]int{1}, slices.Repeat([]int{each + 1}, topics)...)
	if !slices.Equal(got, want) {
		t.Errorf("the revisions have %v changes, want %v", got, want)
	}
}
