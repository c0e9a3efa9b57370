package partitionlog

import (
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// RetentionPreview describes the records that a retention period would delete from a log.
type RetentionPreview struct {
	Records uint64
	Bytes   cluster.Bytes
	// LaggingGroups are the consumer groups that have not acknowledged all of those records, in no particular order.
	LaggingGroups []string
}

// PreviewRetention reports what EnforceRetention would delete if the retention were keep. It deletes nothing.
// Expired records that are retained for a follower count too: they are deleted as soon as it catches up.
func (l *Log) PreviewRetention(keep time.Duration) (p RetentionPreview) {
	if keep <= 0 {
		return p
	}
	oldest := l.store.opts.Clock().Add(-keep).UnixMilli()
	l.view.RLock()
	hwm := l.view.hwm
	var segs []*segment
	for _, g := range l.view.segs {
		segs = append(segs, &segment{base: g.base, size: g.size, last: g.last})
	}
	if n := len(segs); n > 0 && segs[n-1].size > 0 && !l.view.hidden {
		segs = append(segs, &segment{base: hwm}) // enforcement seals an expired active segment
	}
	l.view.RUnlock()
	drop := expiredSegments(segs, oldest, min(hwm, l.retentionLimit(oldest)))
	if drop == 0 {
		return p
	}
	for _, g := range segs[:drop] {
		p.Bytes += cluster.Bytes(g.size)
	}
	p.Records = uint64(segs[drop].base - segs[0].base)
	l.view.RLock()
	defer l.view.RUnlock()
	for name, g := range l.view.groups {
		if !isNote(name) && g.offset < segs[drop].base {
			p.LaggingGroups = append(p.LaggingGroups, name)
		}
	}
	return p
}

// expiredSegments counts the leading sealed segments whose records are all below limit and older than oldest.
func expiredSegments(segs []*segment, oldest int64, limit cluster.Offset) (n int) {
	for n < len(segs)-1 && segs[n].last < oldest && segs[n+1].base <= limit {
		n++
	}
	return n
}
