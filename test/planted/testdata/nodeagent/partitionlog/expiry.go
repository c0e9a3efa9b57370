package partitionlog

import (
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Staging keeps the time of each segment's newest record in seconds, so retention deletes the segments at its next
// pass. All files are intact until then.
//
//planted:bug staging-ages-segments swept-log blind
//planted:wrap staging.seal
func ageSegments(st *staging, m store.Manifest) error {
	for _, f := range st.sorted() {
		f.chk.last /= 1000
		trigger.Fire()
	}
	return st.realSeal(m)
}
