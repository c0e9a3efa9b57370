package partitionlog

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/test/rig/memdisk"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The log with bad blocks has a sealed and an active segment of blockRecords records each.
const (
	block        = 4 << 10
	blockRecords = 2000
	blockSegment = 500 << 10
)

// spoilableDisk is a modelled or a real disk.
type spoilableDisk interface {
	Heal()
	FailedReads() int
	spoil(path string, at int64)
}

type modelDisk struct{ *memdisk.Failing }

func newModelDisk() modelDisk { return modelDisk{memdisk.NewFailing(vfs.NewMem())} }

func (d modelDisk) spoil(path string, at int64) { d.Spoil(path, at/block*block, block) }

func fillTwoSegments(t *testing.T, o Options) (*Store, *Log) {
	t.Helper()
	o.SegmentBytes = blockSegment
	s := openWith(t, o)
	l := openPart(t, s)
	for segment := range 2 {
		var batch []store.Record
		for k := range blockRecords {
			batch = append(batch, rec(segment*blockRecords+k))
		}
		put(t, l, batch...)
	}
	return s, l
}

// spoilBlocks spoils the same blocks of both segments, and returns the records that touch none. Block -1 is the last.
func spoilBlocks(disk spoilableDisk, l *Log, blocks ...int64) (intact cluster.OffsetRanges) {
	for _, g := range l.segments() {
		bad := slices.Clone(blocks)
		for i := range bad {
			if bad[i] < 0 {
				bad[i] = (g.size - 1) / block
			}
			disk.spoil(l.path(g.name), bad[i]*block)
		}
		var pos int64
		for o := g.base; o < g.base+blockRecords; o++ {
			r := rec(int(o))
			end := pos + int64(frameSize(&r))
			if !slices.ContainsFunc(bad, func(b int64) bool { return pos < (b+1)*block && b*block < end }) {
				intact = intact.Add(o)
			}
			pos = end
		}
	}
	return intact
}

// testBadBlocks checks that bad blocks cost only their own records, and few reads.
func testBadBlocks(t *testing.T, disk spoilableDisk, o Options, restart bool, blocks ...int64) {
	s, l := fillTwoSegments(t, o)
	if restart {
		must.OK(t, s.Shutdown())
	}
	before := disk.FailedReads()
	intact := spoilBlocks(disk, l, blocks...)
	if restart {
		s = openWith(t, o)
	}
	must.Get(s.Verify(bg, serve(t, s, 1).p, 0))
	found := disk.FailedReads()
	wantReadable(t, serve(t, s, 1), intact...)
	newScrubber(s).scrubLog(bg, serve(t, s, 1))
	if n := disk.FailedReads() - found; n > 0 {
		t.Errorf("%d reads of known bad blocks by a consumer and the scrub", n)
	}
	for _, d := range must.Get(s.Repair(bg, part, RepairOptions{AcceptLoss: anyLoss})).Damage {
		if d.Cause != causeIOError {
			t.Errorf("damage: %v", d)
		}
	}
	wantReadable(t, serve(t, s, 1), intact...)
	if first, err := serve(t, s, 1).Append(bg, []store.Record{rec(0)}); err != nil || first < 2*blockRecords {
		t.Errorf("append after the repair at %d: %v", first, err)
	}
	if n := (disk.FailedReads() - before) / (2 * len(blocks)); n > 12 {
		t.Errorf("%d failed reads for each bad block", n)
	}
	must.OK(t, s.Shutdown())
}

func TestBadBlocksCostOnlyTheirRecords(t *testing.T) {
	for name, blocks := range map[string][]int64{
		"first": {0}, "last": {-1}, "adjacent": {63, 64, 65}, "several": {0, 7, 9, 100, -1},
	} {
		t.Run(name, func(t *testing.T) {
			for _, restart := range []bool{false, true} {
				disk := newModelDisk()
				testBadBlocks(t, disk, Options{FS: disk, ScrubRate: 1 << 40}, restart, blocks...)
			}
		})
	}
}

func TestBlocksThatReadAgainLoseNothing(t *testing.T) {
	for name, retry := range map[string]func(*Store) error{
		"verify": func(s *Store) error { _, err := s.Verify(bg, part, 0); return err },
		"repair": func(s *Store) error { _, err := s.Repair(bg, part, RepairOptions{}); return err },
	} {
		t.Run(name, func(t *testing.T) {
			disk := newModelDisk()
			s, l := fillTwoSegments(t, Options{FS: disk})
			must.OK(t, s.Close(part))
			intact := spoilBlocks(disk, l, 3, -1)
			wantReadable(t, serve(t, s, 1), intact...)
			disk.Heal()
			must.OK(t, retry(s))
			put(t, serve(t, s, 1), rec(2*blockRecords))
			wantReadable(t, serve(t, s, 1), cluster.OffsetRange{To: 2*blockRecords + 1})
			if len(s.Problems()) > 0 {
				t.Errorf("problems: %v", s.Problems())
			}
		})
	}
}

// The checksum of a record that spans several blocks proves whether an unreadable one held zeros.
func TestBadBlockWithinARecord(t *testing.T) {
	for fill, wantLost := range map[byte]cluster.OffsetRanges{0: nil, 1: {{From: 0, To: 1}}} {
		disk := newModelDisk()
		s := openStore(t, disk, 0)
		l := openPart(t, s)
		value := bytes.Repeat([]byte{fill}, 5*block)
		put(t, l, store.Record{Value: value}, rec(1))
		must.OK(t, s.Close(part))
		disk.spoil(l.path(segmentName(0)), 2*block)
		got, err := serve(t, s, 1).Read(0, 1, 1)
		if (err == nil && bytes.Equal(got[0].Value, value)) != (wantLost == nil) || !reported(s, health.Damaged) {
			t.Errorf("fill %d: read: %v, problems %v", fill, err, s.Problems())
		}
		done := must.Get(s.Repair(bg, part, RepairOptions{AcceptLoss: anyLoss}))
		if v := must.Get(s.Verify(bg, part, 0)); !slices.Equal(done.Lost, wantLost) || len(v.Damage) > 0 ||
			int(v.Records) != 2-len(wantLost) {
			t.Errorf("fill %d: lost %v, then %+v", fill, done.Lost, v)
		}
	}
}

// After a crash, the state file covers none of the newest records.
func TestBadBlockIsNotATornTail(t *testing.T) {
	mem := vfs.NewCrashableMem()
	l := openPart(t, openStore(t, mem, 0))
	putEach(t, l, 0, testRecords)
	path, size := l.path(segmentName(0)), int64(l.Size())
	for _, at := range []int64{0, size - 1} {
		disk := modelDisk{memdisk.NewFailing(mem.CrashClone(vfs.CrashCloneCfg{}))}
		disk.spoil(path, at)
		s := openStore(t, disk, 0)
		if serve(t, s, 1); must.Get(disk.Stat(path)).Size() != size || !reported(s, health.Damaged) {
			t.Errorf("byte %d: the segment was cut, or the problems are %v", at, s.Problems())
		}
		// A salvage asks the same question of a quarantined copy.
		if torn, err := s.tornAt(path, size, at/block*block, 0); torn || err != nil {
			t.Errorf("byte %d: torn: %v, %v", at, torn, err)
		}
	}
}

// A crash can leave a sealed segment that the state file does not list as synced.
func TestBadBlockInAnUnlistedSegment(t *testing.T) {
	disk := newModelDisk()
	s, l := fillTwoSegments(t, Options{FS: disk})
	must.OK(t, s.Close(part))
	must.OK(t, writeState(disk, l.dir, (&state{Identity: l.copyID}).encode()))
	intact := spoilBlocks(disk, l, 5)
	wantReadable(t, serve(t, s, 1), intact...)
}

func TestBadBlockInTheStateFile(t *testing.T) {
	for name, blocks := range map[string][]int64{"first slot": {0}, "second slot": {1}, "both slots": {0, 1}} {
		t.Run(name, func(t *testing.T) {
			disk := newModelDisk()
			s, l := filledLog(t, disk)
			must.OK(t, l.Commit("g", 9, nil))
			must.OK(t, s.Shutdown())
			for _, b := range blocks {
				disk.spoil(l.path(stateName), b*block)
			}
			s = openStore(t, disk, testSegment)
			if len(blocks) == 2 {
				if v := must.Get(s.Verify(bg, part, 0)); len(v.Damage) != 1 || s.Open(part, 1) == nil {
					t.Fatalf("the log opens, or the damage is %v", v.Damage)
				}
				disk.Heal()
				_, err := s.Repair(bg, part, RepairOptions{AcceptStateLoss: true})
				if cluster.ReasonOf(err) != cluster.ReasonBlocked {
					t.Fatalf("repair of a state file that is readable again: %v", err)
				}
			}
			wantReadable(t, serve(t, s, 1), cluster.OffsetRange{To: testRecords})
			if st := must.Get(readState(disk, l.dir)); len(st.Groups) != 1 || st.Groups[0].Offset != 9 {
				t.Errorf("groups: %v", st.Groups)
			}
		})
	}
}

func TestMoveWaitsForADiskToRecover(t *testing.T) {
	for _, recovers := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			disk := newModelDisk()
			s, l := filledLog(t, disk)
			disk.spoil(l.path(segmentName(0)), 0)
			send := func() error {
				f, err := s.OpenFile(part, segmentName(0))
				if err != nil {
					return err
				}
				_, err = f.ReadAt(make([]byte, f.Size()), 0)
				return errors.Join(err, f.Close())
			}
			err := send()
			if err == nil || l.isDamaged() {
				t.Fatalf("first attempt: %v, damage %v", err, l.Damage())
			}
			if recovers {
				disk.Heal()
			}
			for range 60 {
				<-time.After(time.Second) // the bubble's clock is virtual
				err = send()
			}
			if (err == nil) != recovers || l.isDamaged() == recovers || disk.FailedReads() > 8 {
				t.Errorf("recovers %v: %v, damage %v, %d failed reads", recovers, err, l.Damage(), disk.FailedReads())
			}
		})
	}
}

func TestOldCopyIsRetriedForARecordThatIsNeeded(t *testing.T) {
	for name, read := range map[string]func(*Store, cluster.Offset) (n int){
		"repair": func(s *Store, from cluster.Offset) int {
			return len(must.Get(s.ReadCopy(bg, part, 7, from, 2*blockRecords)))
		},
		"salvage": func(s *Store, from cluster.Offset) (n int) {
			must.OK(t, s.ReadQuarantined(part, 7, from, func(store.Record) error { n++; return nil }))
			return n
		},
	} {
		synctest.Test(t, func(t *testing.T) { // no background retry becomes due
			disk := newModelDisk()
			s, l := fillTwoSegments(t, Options{FS: disk})
			disk.spoil(l.path(segmentName(0)), 5*block)
			gap := readable(t, l)[0].To
			must.OK(t, s.Close(part))
			must.OK(t, s.Quarantine(part, 7))
			must.Get(s.ReadCopy(bg, part, 7, 0, 2*blockRecords))
			found := disk.FailedReads()
			if must.Get(s.ReadCopy(bg, part, 7, 0, 2*blockRecords)); disk.FailedReads() > found {
				t.Error("an audit reads a known bad block")
			}
			disk.Heal()
			if n := read(s, gap); n != 2*blockRecords-int(gap) {
				t.Errorf("%s: %d records from offset %d", name, n, gap)
			}
		})
	}
}
