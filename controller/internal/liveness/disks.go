package liveness

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Disks returns the node's disks, the data disk first. An older agent reports only that one. Callers must not modify
// them.
func (s Session) Disks() []*planev1.Disk {
	if disks := s.Report.GetDisks(); len(disks) > 0 || s.Report == nil {
		return disks
	}
	return []*planev1.Disk{{
		TotalBytes: s.Report.GetDiskTotalBytes(), FreeBytes: s.Report.GetDiskFreeBytes(),
		ReclaimableBytes: s.Report.GetDiskReclaimableBytes(),
	}}
}

// DiskOf returns the index in Disks of the disk that holds or receives a partition of the given store.
func (s Session) DiskOf(p cluster.PartitionID, store string) (index int) {
	isP := func(q *planev1.Partition) bool { return wire.PartitionFromProto(q) == p }
	for k, d := range s.Report.GetDisks() {
		if slices.ContainsFunc(d.GetPartitions(), isP) {
			return k
		}
		if slices.Contains(d.GetStores(), store) {
			index = k
		}
	}
	return index
}

// UsedPercent returns how full a disk is, or zero if its size is unknown.
func UsedPercent(d *planev1.Disk) float64 {
	total := d.GetTotalBytes()
	return float64(total-min(d.GetFreeBytes(), total)) / float64(max(total, 1)) * 100
}

// InodePercent returns how many of a disk's inodes are used, or zero if their number is not limited.
func InodePercent(d *planev1.Disk) float64 {
	total := d.GetTotalInodes()
	return float64(total-min(d.GetFreeInodes(), total)) / float64(max(total, 1)) * 100
}

// DiskAbove reports whether any of the node's disks is more than percent full.
func (s Session) DiskAbove(percent uint32) bool {
	return slices.ContainsFunc(s.Disks(), func(d *planev1.Disk) bool { return UsedPercent(d) > float64(percent) })
}

// unreportedMove is a completed move to the node that its reported free space may not reflect yet.
type unreportedMove struct {
	partition cluster.PartitionID
	store     string
	bytes     cluster.Bytes
}

// Landed returns the bytes that have arrived on a disk, given by its index in Disks, since it may have been measured.
func (s Session) Landed(disk int) (bytes cluster.Bytes) {
	for _, landings := range s.landed {
		for _, l := range landings {
			if s.DiskOf(l.partition, l.store) == disk {
				bytes += l.bytes
			}
		}
	}
	return bytes
}
