package partitionlog

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// crashedLog is the disk of a log whose agent has crashed. The state file covers none of the records.
type crashedLog struct {
	fs   *vfs.MemFS
	path string
	id   store.Identity
}

// crashAfter appends the records one by one, crashes, and then applies change to the segment's content.
func crashAfter(t *testing.T, records []store.Record, change func([]byte) []byte) crashedLog {
	t.Helper()
	fs := vfs.NewCrashableMem()
	l := openPart(t, openStore(t, fs, 0))
	for _, r := range records {
		put(t, l, r)
	}
	c := crashedLog{fs.CrashClone(vfs.CrashCloneCfg{}), l.path(segmentName(0)), l.copyID}
	must.OK(t, writeSynced(c.fs, c.path, change(fileContent(t, c.fs, c.path))))
	return c
}

// intact returns the offsets of the records whose frames are unchanged.
func (c crashedLog) intact(t *testing.T, records []store.Record) (out cluster.OffsetRanges) {
	t.Helper()
	content := fileContent(t, c.fs, c.path)
	for i := range records {
		if bytes.Contains(content, appendFrame(nil, cluster.Offset(i), &records[i])) {
			out = out.Add(cluster.Offset(i))
		}
	}
	return out
}

func firstRecords(n int) (out []store.Record) {
	for k := range n {
		out = append(out, rec(k))
	}
	return out
}

// A rescue leaves zeros in place of a bad block, and a power failure leaves them in place of unwritten sectors. In both
// cases recovery keeps every intact record. It needs no repair unless one of those records follows the zeros.
func TestRecoveryNeverCutsAnIntactRecord(t *testing.T) {
	records := firstRecords(testRecords)
	var cut, repaired int
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		c := crashAfter(t, records, func(b []byte) []byte {
			from := rng.IntN(len(b)/sectorSize) * sectorSize
			clear(b[from:min(len(b), from+(1+rng.IntN(16))*sectorSize)])
			if rng.IntN(2) == 0 {
				return b[:from+rng.IntN(len(b)-from)]
			}
			return b
		})
		intact := c.intact(t, records)
		hasGap := len(intact) > 0 && intact[len(intact)-1].From > 0
		s := openStore(t, c.fs, 0)
		wantReadable(t, serve(t, s, 1), intact...)
		if reported(s, health.Damaged) != hasGap {
			t.Fatalf("seed %d: the intact records are %v, and the problems are %v", seed, intact, s.Problems())
		}
		if hasGap {
			repaired++
			must.Get(s.Repair(bg, part, RepairOptions{AcceptLoss: anyLoss}))
			wantReadable(t, serve(t, s, 1), intact...)
		} else {
			cut++
		}
		put(t, serve(t, s, 1), rec(0))
	}
	if cut < 20 || repaired < 20 {
		t.Fatalf("the seeds cover only %d torn ends and %d gaps", cut, repaired)
	}
}

// The zeros in a value are no evidence of an unwritten sector.
func TestChangedRecordOfZerosIsDamage(t *testing.T) {
	records := firstRecords(10)
	records[0].Value = make([]byte, 4*sectorSize)
	c := crashAfter(t, records, func(b []byte) []byte { b[FrameOverhead] ^= 1; return b })
	s := openStore(t, c.fs, 0)
	wantReadable(t, serve(t, s, 1), cluster.OffsetRange{From: 1, To: 10})
	if !reported(s, health.Damaged) {
		t.Fatalf("the problems are %v", s.Problems())
	}
}

// A copy is deleted after its salvage, unless ReadQuarantined has reported that records were lost.
func TestSalvageReportsZerosBeforeIntactRecords(t *testing.T) {
	records := firstRecords(testRecords)
	for name, test := range map[string]struct {
		change  func([]byte) []byte
		corrupt bool
	}{
		"in the middle": {func(b []byte) []byte { clear(b[sectorSize : 2*sectorSize]); return b }, true},
		"at the end":    {func(b []byte) []byte { return slices.Concat(b, make([]byte, sectorSize)) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := crashAfter(t, records, test.change)
			intact := c.intact(t, records)
			s := openStore(t, c.fs, 0)
			must.OK(t, s.Quarantine(part, c.id))
			var got cluster.OffsetRanges
			err := s.ReadQuarantined(part, c.id, 0, func(r store.Record) error { got = got.Add(r.Offset); return nil })
			if d := cmp.Diff(intact, got); d != "" {
				t.Errorf("salvaged offsets (-want +got):\n%s", d)
			}
			if (err != nil) != test.corrupt || err != nil && cluster.ReasonOf(err) != cluster.ReasonCorrupt {
				t.Errorf("the salvage returned %v", err)
			}
		})
	}
}

// The state file of a closed log covers all its records, so no append can have been interrupted.
func TestSalvageReportsDamageBelowTheFloor(t *testing.T) {
	for name, mutate := range mutations {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			s, l := filledLog(t, fs)
			path := l.path(l.segments()[len(l.segments())-1].name)
			must.OK(t, s.Close(part))
			original := fileContent(t, fs, path)
			must.OK(t, fs.Remove(path))
			if damaged := mutate(original, len(original)-600); damaged != nil {
				must.OK(t, writeSynced(fs, path, damaged))
			}
			must.OK(t, s.Quarantine(part, l.copyID))
			err := s.ReadQuarantined(part, l.copyID, 0, func(store.Record) error { return nil })
			if cluster.ReasonOf(err) != cluster.ReasonCorrupt {
				t.Errorf("the salvage returned %v", err)
			}
		})
	}
}

// The state file of a staged copy has no log start, and lists removed files as empty. Neither means a loss.
func TestSalvageOfAStagedCopyMissesNoSegment(t *testing.T) {
	src, _ := filledLog(t, vfs.NewMem())
	m := must.Get(src.Manifest(part, nil))
	fs := vfs.NewMem()
	s := openStore(t, fs, testSegment)
	st := stageAll(t, s, src, m)
	must.OK(t, st.SyncAndCompare(bg, m.Files[0]))
	must.OK(t, errors.Join(st.Remove(m.Files[0].Name), st.SyncAndCompare(bg, m.Files[1]), st.Close()))
	must.OK(t, s.QuarantineStaged(bg, part, 11, false))
	if listed := must.Get(readState(fs, s.quarantineDir(part, 11))).Segments; len(listed) != 2 {
		t.Fatalf("the state file lists %v", listed)
	}
	var got cluster.OffsetRanges
	must.OK(t, s.ReadQuarantined(part, 11, 0, func(r store.Record) error { got = got.Add(r.Offset); return nil }))
	if d := cmp.Diff(cluster.OffsetRanges{{From: m.Files[1].BaseOffset, To: testRecords}}, got); d != "" {
		t.Errorf("salvaged offsets (-want +got):\n%s", d)
	}
}
