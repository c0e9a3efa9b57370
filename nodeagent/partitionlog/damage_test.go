package partitionlog

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/blockread"
	"github.com/naradctl/naradctl-plane/test/rig/memdisk"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The test log has four segments.
const (
	testRecords = 50
	testSegment = 4 << 10
)

var anyLoss = cluster.OffsetRanges{{From: 0, To: unknownEnd}}

func filledLog(t *testing.T, fs vfs.FS) (*Store, *Log) {
	t.Helper()
	s := openStore(t, fs, testSegment)
	l := openPart(t, s)
	putEach(t, l, 0, testRecords)
	return s, l
}

func fileContent(t *testing.T, fs vfs.FS, name string) []byte {
	t.Helper()
	f, err := fs.Open(name)
	must.OK(t, err)
	b, err := io.ReadAll(f)
	must.OK(t, errors.Join(err, f.Close()))
	return b
}

// readable returns the offsets that can be read, checks their records, and fails on any gap that is not reported.
func readable(t *testing.T, l *Log) (out cluster.OffsetRanges) {
	t.Helper()
	for next := l.LogStart(); next < l.HWM(); {
		records, err := l.Read(next, 7, 1<<20)
		if d, ok := errors.AsType[Damage](err); ok {
			next = d.To
			continue
		}
		if err != nil || len(records) == 0 {
			t.Fatalf("read at %d: %d records, %v", next, len(records), err)
		}
		for _, r := range records {
			if r.Offset != next || !IsPlaceholder(r) && !bytes.Equal(r.Value, rec(int(next)).Value) {
				t.Fatalf("at offset %d: %+v", next, r)
			}
			if !IsPlaceholder(r) {
				out = out.Add(next)
			}
			next++
		}
	}
	return out
}

func wantReadable(t *testing.T, l *Log, want ...cluster.OffsetRange) {
	t.Helper()
	if d := cmp.Diff(cluster.OffsetRanges(want), readable(t, l)); d != "" {
		t.Fatalf("readable offsets (-want +got):\n%s", d)
	}
}

func fetchOriginals(_ context.Context, from, to cluster.Offset) (out []store.Record, _ error) {
	for o := from; o < min(to, from+3, testRecords); o++ {
		r := rec(int(o))
		r.Offset = o
		out = append(out, r)
	}
	return out, nil
}

func reported(s *Store, cause health.Cause) bool {
	return slices.ContainsFunc(s.Problems(), func(p health.Problem) bool { return p.Cause == cause })
}

// mutations change a file's content at a position. A nil result deletes the file.
var mutations = map[string]func(b []byte, at int) []byte{
	"flipped bit":  func(b []byte, at int) []byte { b[at] ^= 1 << (at % 8); return b },
	"zeroed block": func(b []byte, at int) []byte { clear(b[at:min(at+700, len(b))]); return b },
	"truncated":    func(b []byte, at int) []byte { return b[:at] },
	"deleted":      func([]byte, int) []byte { return nil },
}

// Damage to any segment costs exactly the records that it touches, and a repaired log can be moved.
func TestDamageIsContainedAndRepaired(t *testing.T) {
	for name, mutate := range mutations {
		t.Run(name, func(t *testing.T) {
			for seed := range 48 {
				damageAndRepair(t, mutate, seed)
			}
		})
	}
}

func damageAndRepair(t *testing.T, mutate func([]byte, int) []byte, seed int) {
	atRest, hasCopy := seed&1 == 0, seed&2 == 0
	fs := vfs.NewMem()
	s, l := filledLog(t, fs)
	name := l.path(l.segments()[seed/4%len(l.segments())].name)
	if atRest {
		must.OK(t, s.Close(part))
	}
	original := fileContent(t, fs, name)
	damaged := mutate(bytes.Clone(original), rand.New(rand.NewPCG(uint64(seed), 1)).IntN(len(original)))
	must.OK(t, fs.Remove(name))
	if damaged != nil {
		must.OK(t, writeSynced(fs, name, bytes.Clone(damaged)))
	}
	var intact cluster.OffsetRanges
	for o := range cluster.Offset(testRecords) {
		r := rec(int(o))
		if frame := appendFrame(nil, o, &r); !bytes.Contains(original, frame) || bytes.Contains(damaged, frame) {
			intact = intact.Add(o)
		}
	}
	for range 2 { // a restart changes nothing
		wantReadable(t, serve(t, s, 1), intact...)
		if _, err := s.Repair(bg, part, RepairOptions{}); cluster.ReasonOf(err) != cluster.ReasonBlocked {
			t.Fatalf("seed %d: repair without accepting the loss: %v", seed, err)
		}
		if !reported(s, health.Damaged) {
			t.Fatalf("seed %d: the damage is not reported", seed)
		}
		must.OK(t, s.Close(part))
	}
	serve(t, s, 1)
	opts := RepairOptions{DryRun: true}
	if hasCopy {
		opts.Fetch, intact = fetchOriginals, cluster.OffsetRanges{{From: 0, To: testRecords}}
	}
	plan, err := s.Repair(bg, part, opts)
	must.OK(t, err)
	opts.DryRun, opts.AcceptLoss = false, plan.Lost
	done, err := s.Repair(bg, part, opts)
	must.OK(t, err)
	for o := range cluster.Offset(testRecords) {
		if done.Lost.Has(o) == intact.Has(o) || hasCopy && done.Lost != nil {
			t.Fatalf("seed %d: lost %v, intact %v", seed, done.Lost, intact)
		}
	}
	if damaged != nil && !bytes.Equal(fileContent(t, fs, done.Kept[0]), damaged) {
		t.Fatalf("seed %d: the damaged file was not kept", seed)
	}
	l = serve(t, s, 1)
	wantReadable(t, l, intact...)
	if first, err := l.Append(bg, []store.Record{rec(0)}); err != nil || first < testRecords || len(s.Problems()) > 0 {
		t.Fatalf("seed %d: append after the repair at %d: %v, %v", seed, first, err, s.Problems())
	}
	m, err := s.Manifest(part, nil)
	must.OK(t, err)
	finalize(t, stageAll(t, openStore(t, vfs.NewMem(), testSegment), s, m), m)
}

// After a crash the state file does not cover the newest records. Damage to one must not cut off the others.
func TestDamageAfterCrashIsNotATornTail(t *testing.T) {
	fs := vfs.NewCrashableMem()
	l := openPart(t, openStore(t, fs, 0))
	putEach(t, l, 0, 10)
	for at, intact := range map[int64]cluster.OffsetRange{
		5: {From: 1, To: 10}, 30: {From: 1, To: 10}, int64(l.Size()) - 1: {From: 0, To: 9},
	} {
		crashed := fs.CrashClone(vfs.CrashCloneCfg{})
		flip(t, crashed, l.path(segmentName(0)), at)
		s := openStore(t, crashed, 0)
		recovered := serve(t, s, 1)
		wantReadable(t, recovered, intact)
		if recovered.HWM() != 10 || !reported(s, health.Damaged) {
			t.Errorf("byte %d: high watermark %d, problems %v", at, recovered.HWM(), s.Problems())
		}
	}
}

// A repair that fails or loses power at any write keeps every intact record, and can be repeated.
func TestInterruptedRepair(t *testing.T) {
	for failAt := int64(1); ; failAt++ {
		mem := vfs.NewCrashableMem()
		var countdown atomic.Int64
		var crashed *vfs.MemFS
		s, l := filledLog(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() != errorfs.OpIsWrite || countdown.Add(-1) != 0 {
				return nil
			}
			crashed = mem.CrashClone(vfs.CrashCloneCfg{
				UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(1, uint64(failAt))),
			})
			return syscall.ENOSPC
		})))
		for _, g := range l.segments()[2:] {
			b := fileContent(t, mem, l.path(g.name))
			b[40] ^= 1
			must.OK(t, writeSynced(mem, l.path(g.name), b))
		}
		must.OK(t, syncDir(mem, l.dir))
		intact := readable(t, l)
		countdown.Store(failAt)
		_, err := s.Repair(bg, part, RepairOptions{AcceptLoss: anyLoss})
		countdown.Store(0)
		if crashed == nil {
			must.OK(t, err)
			return
		}
		for _, s := range []*Store{s, openStore(t, crashed, testSegment)} {
			wantReadable(t, serve(t, s, 1), intact...)
			_, err = s.Repair(bg, part, RepairOptions{AcceptLoss: anyLoss})
			must.OK(t, err)
			wantReadable(t, serve(t, s, 1), intact...)
			put(t, serve(t, s, 1), rec(0))
		}
	}
}

func TestBadSectorCostsOnlyItsRecords(t *testing.T) {
	var file []byte
	for o := range cluster.Offset(8) {
		file = appendFrame(file, o, &store.Record{Value: make([]byte, sectorSize-FrameOverhead)})
	}
	disk := memdisk.NewFailing(vfs.NewMem())
	must.OK(t, writeSynced(disk, "segment", bytes.Clone(file)))
	disk.Spoil("segment", 3*sectorSize, sectorSize)
	w := &window{ctx: bg, file: must.Get(blockread.New(disk).Open("segment")), size: int64(len(file))}
	got, err := surveyor{}.walk(w, extent{end: 8, size: w.size}, "")
	must.OK(t, err)
	want := []Damage{{Position: 3 * sectorSize, From: 3, To: 4, Cause: "the disk returns an I/O error"}}
	if !slices.Equal(got.damage, want) || got.records != 7 {
		t.Fatalf("%d intact records, damage %v", got.records, got.damage)
	}
}

func TestScrubFindsDamageAtItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		advance := func(d time.Duration) { // the bubble's clock is virtual
			<-time.After(d)
			synctest.Wait()
		}
		fs := vfs.NewMem()
		s := openWith(t, Options{FS: fs, SegmentBytes: 1 << 20, ScrubRate: 100 << 10})
		l := openPart(t, s)
		for range 4 {
			put(t, l, store.Record{Value: make([]byte, 1<<20)})
		}
		// corrupt it before the monitor first sees it, so that only the scrub can notice
		flip(t, fs, l.path(segmentName(3)), 100)
		advance(20 * time.Second)
		if n := s.ScrubbedBytes(); n == 0 || n > 3<<20 || reported(s, health.Damaged) {
			t.Fatalf("after 20 s: %d bytes scrubbed, problems %v", n, s.Problems())
		}
		advance(30 * time.Second)
		if d := l.Damage(); len(d) != 1 || d[0].From != 3 || !reported(s, health.Damaged) {
			t.Fatalf("after a pass: damage %v, problems %v", d, s.Problems())
		}
		// The monitor does not wait for the next pass.
		flip(t, fs, l.path(segmentName(0)), 100)
		must.OK(t, fs.Remove(l.path(segmentName(1))))
		must.OK(t, fs.Remove(l.path(stateName)))
		advance(2 * monitorInterval)
		if _, err := readState(fs, l.dir); err != nil || len(l.Damage()) != 3 {
			t.Fatalf("state file: %v, damage %v", err, l.Damage())
		}
	})
}

func TestScrubChargesEverySmallLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const logs = 10 * scrubBatch
		c := newScrubber(&Store{opts: Options{ScrubRate: scrubFileCost}}) // one log per second of the virtual clock
		must.OK(t, c.limiter.WaitN(bg, c.limiter.Burst()))
		began := time.Now()
		for range logs {
			must.OK(t, c.chargeLog(bg))
		}
		if took := time.Since(began).Round(time.Second); took != logs*time.Second {
			t.Errorf("%d logs took %s", logs, took)
		}
	})
}

func TestVerifyAcceptsARestoredFile(t *testing.T) {
	fs := vfs.NewMem()
	s, l := filledLog(t, fs)
	for _, damaged := range []int{1, 0} {
		flip(t, fs, l.path(segmentName(0)), 100)
		v, err := s.Verify(bg, part, 0)
		if err != nil || len(v.Damage) != damaged || int(v.Records) != testRecords-damaged ||
			len(s.Problems()) != damaged {
			t.Fatalf("%+v, %v, problems %v", v, err, s.Problems())
		}
	}
	put(t, serve(t, s, 1), rec(0))
}

func TestWriteErrorIsReportedUntilTheDiskRecovers(t *testing.T) {
	var broken atomic.Bool
	s, l := filledLog(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if broken.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return syscall.EROFS
		}
		return nil
	})))
	broken.Store(true)
	if _, err := l.Append(bg, []store.Record{rec(0)}); err == nil || !reported(s, health.IOError) {
		t.Fatalf("append: %v, problems %v", err, s.Problems())
	}
	for _, still := range []bool{true, false} {
		broken.Store(still)
		if l.reportIO(l.checkFiles(bg)); reported(s, health.IOError) != still {
			t.Fatalf("broken %v, problems %v", still, s.Problems())
		}
	}
}

func TestStateFileIsRebuilt(t *testing.T) {
	fs := vfs.NewMem()
	s, l := filledLog(t, fs)
	must.OK(t, s.Shutdown())
	must.OK(t, writeSynced(fs, l.path(stateName), []byte("garbage")))
	s = openStore(t, fs, testSegment)
	if v, err := s.Verify(bg, part, 0); err != nil || len(v.Damage) != 1 || path.Base(v.Damage[0].File) != stateName {
		t.Fatalf("%+v, %v", v, err)
	}
	if _, err := s.Repair(bg, part, RepairOptions{}); err == nil || !strings.Contains(err.Error(), "not accepted") {
		t.Fatalf("repair without accepting the loss: %v", err)
	}
	_, err := s.Repair(bg, part, RepairOptions{AcceptStateLoss: true})
	must.OK(t, err)
	wantReadable(t, serve(t, s, 1), cluster.OffsetRange{To: testRecords})
}

func TestSharedRunsEndWhereHistoriesDiverge(t *testing.T) {
	const open = renumberStride / 4
	first, promoted := Mark{From: 100}.String(), divergence{history: 9, at: 130}.String()
	for name, c := range map[string]struct {
		parent, child []string
		want          []SharedRun
	}{
		"never followed":  {},
		"one history":     {nil, []string{first}, []SharedRun{{100, 0, open}}},
		"parent promoted": {[]string{promoted}, []string{first}, []SharedRun{{100, 0, 30}}},
		"disk replaced":   {[]string{divergence{history: 9}.String()}, []string{first}, nil},
		"filled and followed again": {
			[]string{promoted, Fill{Child: 8, History: 9, At: 130, From: 30, Until: 50}.String()},
			[]string{first, Mark{At: 50, History: 9, From: 150}.String()},
			[]SharedRun{{100, 0, 30}, {150, 50, open}, {130, 30, 20}},
		},
	} {
		if got := SharedRuns(c.parent, c.child, 8); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// Whatever a segment holds, each of its offsets is reported exactly once, as a record or as damage.
func FuzzSurvey(f *testing.F) {
	var valid []byte
	for o := range cluster.Offset(4) {
		valid = appendFrame(valid, o, &store.Record{Value: valid})
	}
	f.Add(valid)
	f.Add(valid[5:])
	f.Add(slices.Concat(valid[:40], valid))
	f.Fuzz(func(t *testing.T, b []byte) {
		var next cluster.Offset
		cover := func(from, to cluster.Offset) error {
			if from != next || to < from {
				t.Fatalf("offsets %d to %d follow %d", from, to, next)
			}
			next = to
			return nil
		}
		v := surveyor{
			onRecord: func(r store.Record) error { return cover(r.Offset, r.Offset+1) },
			onDamage: func(d Damage) error { return cover(d.From, d.To) },
		}
		w := &window{ctx: bg, file: bytes.NewReader(b), size: int64(len(b))}
		if _, err := v.walk(w, extent{end: 4, size: w.size}, ""); err != nil || next != 4 {
			t.Fatalf("covered %d offsets: %v", next, err)
		}
	})
}
