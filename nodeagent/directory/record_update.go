package directory

import (
	"fmt"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// This file is the only writer of an active copy's record. A caller describes a change, and never writes back a record
// that it has read: any call in between may have recorded a loss or a replacement of the files, which would be undone.
//
// The callers of all methods hold sl.structure. All methods except createRecord require an active copy.

// current returns the active copy's record.
func (sl *slot) current() record { return sl.at(activeSpot).record }

// createRecord durably gives the active directory the record of a new identity.
func (sl *slot) createRecord(r record) error { return sl.persist(r) }

// update applies change to the current record, and syncs the result. After an error, the record in memory is unchanged.
func (sl *slot) update(change func(*record)) error { return sl.persist(sl.current().with(change)) }

// updateLater changes the record in memory, for callers that must not wait for the disk or fail with it. The next
// update or flush syncs the change.
func (sl *slot) updateLater(change func(*record)) {
	before := sl.current()
	if next := before.with(change); next != before {
		sl.publish(next)
		sl.unsaved = true
	}
}

// flush syncs the changes of updateLater, if there are any.
func (sl *slot) flush() error {
	if !sl.unsaved {
		return nil
	}
	return sl.persist(sl.current())
}

// flushOrWarn is flush for a caller that continues after a failure. The next Look tries again.
func (sl *slot) flushOrWarn(log *zap.Logger) {
	if err := sl.flush(); err != nil {
		log.Warn("cannot record the identity of a service's files", zap.String("partition", sl.current().Name),
			zap.Error(err))
	}
}

// with returns a changed copy of r.
func (r record) with(change func(*record)) record {
	next := r
	change(&next)
	// Invariant I9: a lower number would allow the deletion of a copy that may be newer than this one.
	if next.Replaced < r.Replaced || next.LastMove < r.LastMove {
		panic(fmt.Sprintf("an update of the record of %s forgets a move", r.Name))
	}
	return next
}

func (sl *slot) persist(r record) error {
	if err := sl.root.writeRecord(r, sl.activeDir()); err != nil {
		return err
	}
	sl.publish(r)
	sl.unsaved = false
	return nil
}

func (sl *slot) publish(r record) {
	sl.view.Lock()
	defer sl.view.Unlock()
	bytes := cluster.Bytes(0)
	if c := sl.view.copies[activeSpot]; c != nil {
		bytes = c.bytes
	}
	sl.view.copies[activeSpot] = &copyInfo{r, bytes}
}
