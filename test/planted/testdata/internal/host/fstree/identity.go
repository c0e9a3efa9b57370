package fstree

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// Attributes are compared by name only, so an entry gets the values of an earlier one with the same mode and owner.
//
//planted:bug interner-ignores-values tree aimed
//planted:wrap sameXattrs
func ignoreXattrValues(a, b []Xattr) bool {
	same := slices.EqualFunc(a, b, func(x, y Xattr) bool { return x.Name == y.Name })
	if same && !realSameXattrs(a, b) {
		trigger.Fire()
	}
	return same
}

// Hard links are grouped by device instead of by inode, so unrelated files become names of the first.
//
//planted:bug reader-merges-hard-links tree aimed
//planted:wrap Reader.Describe
func mergeHardLinks(r *Reader, path string, info Info) (Entry, error) {
	if info.HardLinked {
		info.Inode = info.Device
		trigger.Fire()
	}
	return r.realDescribe(path, info)
}

// The change time is read from the modification time, so an overwrite that restores the latter is not copied. The
// service then writes to the same file on the destination.
//
//planted:bug stat-confuses-times busy-tree aimed
//planted:wrap infoOf
func confuseTimes(st *unix.Stat_t) Info {
	info := realInfoOf(st)
	if info.ChangeTime != info.ModTime {
		info.ChangeTime = info.ModTime
		trigger.Fire()
	}
	return info
}
