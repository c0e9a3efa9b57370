package nodeagent

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// Any bytes in place of the cached view are either rejected or applied without a panic.
func FuzzCachedView(f *testing.F) {
	f.Add([]byte(`{"Nodes":[{"ID":"a"}],"Topics":[{"ID":1,"Name":"t"}],"Assignments":[{"Partition":{"Topic":1,"Index":0},"Owner":"a"}]}`))
	f.Add([]byte(`{}`))
	f.Add([]byte(`[`))
	db, err := OpenDB(DBOptions{Dir: "data", NodeID: "a", FS: vfs.NewMem()})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = db.Close() })
	f.Fuzz(func(t *testing.T, text []byte) {
		must.OK(t, db.pebble.Set([]byte(cacheKey), text, pebble.NoSync))
		changes, _, err := db.LoadView()
		if err != nil {
			return
		}
		v := NewView()
		v.Fold(true, 1, changes)
		if err := db.SaveView(v, "a"); err != nil {
			t.Fatalf("what was loaded can't be saved: %v", err)
		}
		if _, _, err := db.LoadView(); err != nil {
			t.Fatalf("what was saved can't be loaded: %v", err)
		}
	})
}
