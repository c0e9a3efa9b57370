package planner

import "github.com/naradctl/naradctl-plane/internal/cluster"

// reliefPoints is the distance between the high and the low disk mark, in percentage points.
const reliefPoints = 5

// unmarkedMargin is the free space that balancing leaves on a disk if the marks are off. It is twice an agent's default
// min_disk_free, so that an optional move does not bring its destination to the point of refusing producers.
const unmarkedMargin cluster.Bytes = 512 << 20

// LowDiskPercent returns the disk usage that relief aims for, and that neither relief nor balancing exceeds at a
// destination: five points below HighDiskPercent. If that is zero or 100, no disk is ever relieved, and the result is
// 100.
func (l Limits) LowDiskPercent() int {
	if l.highDiskPercent() == 100 {
		return 100
	}
	return max(l.highDiskPercent()-reliefPoints, 0)
}

// margin returns the space below the high mark that only drains, constraints and new topics may use.
func (l Limits) margin(total cluster.Bytes) cluster.Bytes {
	if l.HighDiskPercent >= 100 {
		return min(unmarkedMargin, percentOf(total, reliefPoints))
	}
	return percentOf(total, l.highDiskPercent()) - percentOf(total, l.LowDiskPercent())
}

func (l Limits) highDiskPercent() int {
	if l.HighDiskPercent <= 0 {
		return 100
	}
	return min(l.HighDiskPercent, 100)
}

// Disk is a file system of a node. Its fields mean the same as those of the data disk in [Node].
type Disk struct {
	// Path names the disk within its node. It is empty for the data disk.
	Path                             string
	Total, Free, Releasing, Reserved cluster.Bytes
	Slow                             bool
	// Unused is set if the disk could receive partitions, but holds nothing of the node's yet.
	Unused bool
}

// Disks describes the disks of a node other than its data disk. Disk 0 is the data disk, and disk k is Others[k-1].
// The planner retains a Disks, so it must not be modified once it is part of a [Node].
type Disks struct {
	Others []Disk
	// Stores has the disk that holds and receives the partitions of each store. The default is the data disk.
	Stores map[string]int
	// Partitions has the disk of each partition that is not on the disk of its store.
	Partitions map[PartitionID]int
}

// diskCount returns the number of n's disks.
func (n *Node) diskCount() int {
	if n.Disks == nil {
		return 1
	}
	return 1 + len(n.Disks.Others)
}

// disk returns n's disk number k.
func (n *Node) disk(k int) Disk {
	if k > 0 {
		return n.Disks.Others[k-1]
	}
	return Disk{
		Total: n.DiskTotal, Free: n.DiskFree, Releasing: n.DiskReleasing, Reserved: n.DiskReserved, Slow: n.Slow,
	}
}

// storeDisk returns the number of the disk on which n receives the partitions of a store.
func (n *Node) storeDisk(store string) int {
	if n.Disks == nil {
		return 0
	}
	return n.validDisk(n.Disks.Stores[store])
}

// validDisk maps a number that names no disk to the data disk.
func (n *Node) validDisk(k int) int {
	if k < 0 || k >= n.diskCount() {
		return 0
	}
	return k
}

// capacity returns the total size of the disks that n uses.
func (n *Node) capacity() (sum cluster.Bytes) {
	for k := range n.diskCount() {
		if d := n.disk(k); !d.Unused {
			sum += d.Total
		}
	}
	return sum
}

// fullestDisk returns the number of the fullest disk that n uses.
func (n *Node) fullestDisk() (fullest int) {
	for k := 1; k < n.diskCount(); k++ {
		if d := n.disk(k); !d.Unused && d.usage() > n.disk(fullest).usage() {
			fullest = k
		}
	}
	return fullest
}

// diskHolding returns the number of the disk on which node n holds or receives partition i.
func (f *facts) diskHolding(n, i int32) int {
	node := &f.nodes[n]
	if node.Disks != nil && len(node.Disks.Partitions) > 0 {
		if k, ok := node.Disks.Partitions[f.id(i)]; ok {
			return node.validDisk(k)
		}
	}
	return node.storeDisk(f.pool.store)
}

// poolDisk returns the disk on which a node receives this pool's partitions. It counts as slow if the data disk is,
// because every move writes its journal there.
func (f *facts) poolDisk(n *Node) Disk {
	d := n.disk(n.storeDisk(f.pool.store))
	d.Slow = d.Slow || n.Slow
	return d
}

// freeSpace returns how many bytes node n can receive before its disk usage exceeds percent. It subtracts incoming
// moves of other pools, but not of this one.
func (f *facts) freeSpace(n, percent int) int64 {
	node := &f.nodes[n]
	k := node.storeDisk(f.pool.store)
	d := node.disk(k)
	return take(d.spaceBelow(percent), f.elsewhere.incoming(node.ID, k))
}

func (d Disk) used() cluster.Bytes { return d.Total - min(d.Free, d.Total) }

const perMillion = 1_000_000

// usage returns the used part of the disk in millionths, or zero if its size is unknown.
func (d Disk) usage() int64 { return fraction(signed(d.used()), d.Total, perMillion) }

// fraction returns part/total in units of 1/scale, rounded down and at most scale. It is zero if total is.
func fraction(part int64, total cluster.Bytes, scale int64) int64 {
	return mulDiv(min(part, signed(total)), scale, max(signed(total), 1))
}

// above reports whether the measured usage exceeds percent.
func (d Disk) above(percent int) bool { return d.used() > percentOf(d.Total, percent) }

// spaceBelow returns how many bytes can be added to the disk before its usage exceeds percent. It may be negative.
func (d Disk) spaceBelow(percent int) int64 {
	if d.Total == 0 {
		return unlimited
	}
	mark, used := percentOf(d.Total, percent), d.Total-min(d.Free-min(d.Reserved, d.Free), d.Total)
	if used > mark {
		return -signed(used - mark)
	}
	return signed(mark - used)
}

// percentOf returns the given percentage of b, rounded down. It divides first, to avoid overflow.
func percentOf(b cluster.Bytes, percent int) cluster.Bytes {
	p := cluster.Bytes(percent)
	return b/100*p + b%100*p/100
}

// take subtracts bytes from free space, which may be unlimited.
func take(free, bytes int64) int64 {
	if free == unlimited {
		return free
	}
	return saturatingSub(free, bytes)
}

// diskMark selects how full a move may leave its destination.
type diskMark bool

const (
	// highMark applies to partitions that must leave their owner, and to new ones.
	highMark diskMark = false
	// lowMark applies to all other moves, so that they never cause disk relief or undo it.
	lowMark diskMark = true
)

// markOf returns the mark that applies to a move of partition i.
func (s *state) markOf(i int32) diskMark { return diskMark(!s.mustMove(i)) }

// space returns how many more bytes the plan can send to node n. It is negative if n must receive nothing.
func (s *state) space(n int32, mark diskMark) int64 {
	switch {
	case s.avoided[n]:
		return -1
	case mark == lowMark:
		return take(s.free[n], s.margin[n])
	}
	return s.free[n]
}

// avoidSlowDisks keeps partitions away from receivers with a slow disk or a crashing agent, if another receiver has
// free space.
func (s *state) avoidSlowDisks() {
	alternative := false
	for _, n := range s.receivers {
		s.avoided[n] = s.poolDisk(&s.nodes[n]).Slow || s.nodes[n].Crashing
		alternative = alternative || !s.avoided[n] && s.free[n] > 0
	}
	if !alternative {
		clear(s.avoided)
	}
}

// spillToSlowDisks places the leaving partitions that fit nowhere else on the avoided receivers. It ends the planning.
func (s *state) spillToSlowDisks() {
	slow := false
	for _, n := range s.receivers {
		slow, s.avoided[n] = slow || s.avoided[n], !s.avoided[n]
	}
	if slow {
		s.overflow()
	}
	clear(s.avoided)
}
