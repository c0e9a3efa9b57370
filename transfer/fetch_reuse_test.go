//go:build linux

package transfer_test

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func noise(seed byte, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // never fails
	return b
}

// appendNoise appends records of 10 kB and returns their values.
func appendNoise(n *node, id cluster.PartitionID, seed byte, count int) (values []string) {
	for value := range slices.Chunk(noise(seed, count*10_000), 10_000) {
		values = append(values, string(value))
	}
	for batch := range slices.Chunk(values, 20) {
		must.OK(n.t, n.append(id, batch...))
	}
	return values
}

// arrive moves a partition, waits for the audit and returns the bytes that the destination has fetched.
func arrive(from, to *node, id cluster.PartitionID) uint64 {
	to.t.Helper()
	before := to.mover.CopiedBytes()
	m := to.p.setTarget(id, to.id)
	eventually.Holds(to.t, "moved and audited", func() bool {
		// OpenAudits is also empty before the audit has begun.
		audited := to.p.record(m).Audit != cluster.Audit{} && len(from.reclaim.OpenAudits()) == 0
		return audited && to.p.settled(id, to.id) && from.closed()
	})
	if audit := to.p.record(m).Audit; audit.State == cluster.AuditFailed {
		to.t.Fatalf("the audit has failed: %s", audit.Detail)
	}
	return to.mover.CopiedBytes() - before
}

func copyIn(n *node, place store.Place) store.Copy {
	n.t.Helper()
	all := n.copies()
	i := slices.IndexFunc(all, func(c store.Copy) bool { return c.Place == place })
	if i < 0 {
		n.t.Fatalf("%s has no %s copy: %+v", n.id, place, all)
	}
	return all[i]
}

func TestLogMovesBackWithItsNewAndDamagedSegmentsOnly(t *testing.T) {
	for name, limit := range map[string]uint64{"intact": 60_000, "damaged": 3 << 20} {
		t.Run(name, func(t *testing.T) {
			_, a, b := hosts(t)
			a.segment, b.segment = 2<<20+1000, 2<<20+1000
			id := partition(a, b)
			a.keepCopies()
			want := appendNoise(a, id, 1, 600)
			arrive(a, b, id)
			want = append(want, appendNoise(b, id, 2, 4)...)
			if name == "damaged" {
				dir := a.store.Where(copyIn(a, store.Active))
				names, err := a.fs.List(dir)
				must.OK(t, err)
				f, err := a.fs.OpenReadWrite(a.fs.PathJoin(dir, slices.Min(names)), "")
				must.OK(t, err)
				_, err = f.WriteAt([]byte("damage"), 100)
				must.OK(t, errors.Join(err, f.Close()))
			}
			if sent := arrive(b, a, id); sent > limit || name == "damaged" && sent < 1<<20 {
				t.Errorf("%d bytes were sent", sent)
			}
			checkHolds(t, a, id, want)
			if all := a.copies(); len(all) != 2 {
				t.Errorf("the copies are %+v, want the served and the old one", all)
			}
		})
	}
}

// describeTree returns the metadata and the change time of each entry, which any write alters.
func describeTree(t *testing.T, root string) string {
	out, err := exec.Command("find", root+"/", "-mindepth", "1", "-printf", `%P %y %m %U %n %s %T@ %C@\n`).Output()
	must.OK(t, err)
	return string(out)
}

// moveBack moves the tree from b to a, compares the two, and checks that a's old copy is as it was.
func (r *treeRig) moveBack() (sent uint64) {
	r.b.keepCopies()
	before := describeTree(r.t, r.dir(r.a))
	sent = arrive(r.b, r.a, r.id)
	if after := describeTree(r.t, r.a.directories.Where(copyIn(r.a, store.Quarantined))); after != before {
		r.t.Errorf("the old copy was\n%s\nand is\n%s", before, after)
	}
	r.a, r.b = r.b, r.a
	r.compare()
	return sent
}

func TestTreeMovesBackWithItsChangedPagesOnly(t *testing.T) {
	r := newTreeRig(t)
	files := map[string][]byte{"table": noise(1, 20<<20+5000), "shrinks": noise(2, 3<<20), "grows": noise(3, 1<<20+9)}
	for i := range 40 {
		files[fmt.Sprint("small-", i)] = noise(byte(10+i), 50_000)
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		must.OK(t, os.WriteFile(filepath.Join(r.dir(r.a), name), files[name], 0o600))
	}
	must.OK(t, os.Truncate(filepath.Join(r.dir(r.a), "shrinks"), 64<<20))
	arrive(r.a, r.b, r.id)
	for block := range 20 {
		copy(files["table"][block<<20+70_000:], "changed")
	}
	at := func(name string) string { return filepath.Join(r.dir(r.b), name) }
	must.OK(t, errors.Join(os.WriteFile(at("table"), files["table"], 0), os.Truncate(at("shrinks"), 32<<20+77),
		os.WriteFile(at("grows"), append(files["grows"], "more"...), 0), os.Remove(at("small-7"))))
	// Small files are compared by their digests, which the source lists only for files that are over a second old.
	changed := time.Now()
	eventually.Holds(t, "the files have settled", func() bool { return time.Since(changed) > 1100*time.Millisecond })
	if sent := r.moveBack(); sent > 30*8192 {
		t.Errorf("%d bytes were sent for 20 changed pages", sent)
	}
}

func TestI5AnOldTreeContributesOnlyWhatEqualsTheSource(t *testing.T) {
	r := newTreeRig(t)
	outside, content := t.TempDir(), noise(1, 2<<20)
	must.OK(t, os.Mkdir(filepath.Join(r.dir(r.a), "dir"), 0o755))
	for _, name := range []string{"same-time", "dir/file", "link", "pipe", "linked", "mode"} {
		must.OK(t, os.WriteFile(filepath.Join(r.dir(r.a), name), content, 0o640))
	}
	must.OK(t, os.WriteFile(filepath.Join(outside, "file"), content, 0o600))
	arrive(r.a, r.b, r.id)
	damage := exec.Command("sh", "-ec", `touch -r same-time extra
		printf damage | dd of=same-time bs=1 seek=1500000 conv=notrunc; touch -r extra same-time
		rm -r dir link pipe; ln -s "$0" dir; ln -s "$0/file" link; mkfifo pipe
		ln linked "$0/backup"; chmod 4777 mode`, outside)
	damage.Dir = r.dir(r.a)
	must.OK(t, damage.Run())
	must.OK(t, os.WriteFile(filepath.Join(r.dir(r.b), "linked"), append(content, "more"...), 0))
	before := describeTree(t, outside)
	// The links lead to equal files, which must not be read.
	if sent := r.moveBack(); sent < 3*2<<20 || sent > 3*2<<20+100_000 {
		t.Errorf("%d bytes were sent, want three files and a page", sent)
	}
	if after := describeTree(t, outside); after != before {
		t.Errorf("the files outside were\n%s\nand are\n%s", before, after)
	}
}

func TestRandomTreesMoveBackOverUnrelatedCopies(t *testing.T) {
	for seed := range uint64(3) {
		r := newTreeRig(t)
		rng := rand.New(rand.NewPCG(seed, 2))
		mutate(rng, r.dir(r.a), 60)
		arrive(r.a, r.b, r.id)
		mutate(rng, r.dir(r.a), 40)
		r.moveBack()
	}
}

// interrupt lets b copy a partition, and cancels the move while b is down.
func interrupt(b *node, id cluster.PartitionID) {
	b.t.Helper()
	var stopped atomic.Bool
	b.settings.ReclaimAfter = time.Hour
	b.before(move.Preparing.String(), func() error { stopped.Store(true); return errCrash })
	m := b.p.setTarget(id, b.id)
	eventually.Holds(b.t, "copied", stopped.Load)
	b.kill()
	b.p.cancel(id, m)
	b.beforeEach(func(string) error { return nil })
	b.start()
	eventually.Holds(b.t, "the copy is held", func() bool { return b.mover.HoldsStaged(copyIn(b, store.Staged)) })
}

func TestTheNextMoveContinuesWithAnInterruptedCopy(t *testing.T) {
	t.Run("log", func(t *testing.T) {
		t.Parallel()
		_, a, b, id := pair(t)
		want := appendNoise(a, id, 1, 200)
		interrupt(b, id)
		want = append(want, appendNoise(a, id, 2, 1)...)
		if sent := arrive(a, b, id); sent > 300_000 {
			t.Errorf("%d bytes were sent again", sent)
		}
		checkHolds(t, b, id, want)
		eventually.Holds(t, "one copy is left", b.onlyServes)
	})
	t.Run("tree", func(t *testing.T) {
		t.Parallel()
		r := newTreeRig(t)
		for _, name := range []string{"table", "removed"} {
			must.OK(t, os.WriteFile(filepath.Join(r.dir(r.a), name), noise(1, 4<<20), 0o600))
		}
		interrupt(r.b, r.id)
		must.OK(t, os.Remove(filepath.Join(r.dir(r.a), "removed")))
		must.OK(t, os.WriteFile(filepath.Join(r.dir(r.b), "stray"), nil, fs.ModePerm))
		if sent := arrive(r.a, r.b, r.id); sent > 100_000 {
			t.Errorf("%d bytes were sent again", sent)
		}
		r.compare()
		eventually.Holds(t, "one copy is left", r.b.onlyServes)
	})
}

func TestAnInterruptedCopyIsGivenUp(t *testing.T) {
	for name, end := range map[string]func(b *node, other cluster.PartitionID){
		"after its time":           func(b *node, _ cluster.PartitionID) { b.mover.SetSettings(withoutGrace()) },
		"for another move's space": func(b *node, other cluster.PartitionID) { b.p.setTarget(other, "b") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, a, b := hosts(t)
			var full atomic.Bool
			b.freeDisk = func() (cluster.Bytes, error) {
				if full.Load() {
					return 0, nil
				}
				return 1 << 30, nil
			}
			ids := partitions(a, b, 2)
			appendNoise(a, ids[0], 1, 20)
			appendNoise(a, ids[1], 1, 20)
			interrupt(b, ids[0])
			full.Store(true)
			end(b, ids[1])
			eventually.Holds(t, "deleted", func() bool {
				return !slices.ContainsFunc(b.copies(), func(c store.Copy) bool { return c.Partition == ids[0] })
			})
		})
	}
}

func withoutGrace() cluster.Settings {
	s := fastSettings()
	s.ReclaimAfter = 0
	return s
}

func TestI9AnInterruptedCopyIsNotPassedOnIfItsSourceLostFiles(t *testing.T) {
	r := newTreeRig(t)
	must.OK(t, os.WriteFile(filepath.Join(r.dir(r.a), "other"), []byte("x"), 0o600))
	interrupt(r.b, r.id)
	must.OK(t, exec.Command("sh", "-ec", `cd "$0"; touch -d "1 hour ago" backup; rm keep other`, r.dir(r.a)).Run())
	r.moveDespiteSuspicion()
	kept := copyIn(r.b, store.Quarantined)
	if _, err := os.Stat(filepath.Join(r.b.directories.Where(kept), "keep")); err != nil || kept.Rescued == "" {
		t.Errorf("the first move's copy is %+v: %v", kept, err)
	}
}

func TestAnEvacuatedNodeKeepsItsCopyForTheReturn(t *testing.T) {
	p, a, b, id := pair(t)
	want := appendNoise(a, id, 1, 100)
	p.must(&storagev1.RaiseLevel{Level: 5})
	p.must(&storagev1.SetMaintenance{NodeId: "a", Maintenance: true, Evacuate: true})
	arrive(a, b, id)
	for _, m := range a.source.Ended() {
		if done, _, err := a.reclaim.Step(t.Context(), m); done || err != nil {
			t.Fatalf("the reclaim has ended: %v", err)
		}
	}
	p.must(&storagev1.SetMaintenance{NodeId: "a"})
	if sent := arrive(b, a, id); sent > 10_000 {
		t.Errorf("the return has sent %d bytes", sent)
	}
	checkHolds(t, a, id, want)
	eventually.Holds(t, "the old copy is deleted", a.onlyServes)
}

func TestAFileThatIsWrittenAfterItsManifestIsStillReused(t *testing.T) {
	r := newTreeRig(t)
	r.write("table", 12*mib, 0)
	arrive(r.a, r.b, r.id)
	overwrite := func(at int64) error {
		f, err := os.OpenFile(filepath.Join(r.dir(r.b), "table"), os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = f.WriteAt([]byte("changed"), at)
		return errors.Join(err, f.Close())
	}
	must.OK(t, errors.Join(overwrite(0), overwrite(5*mib)))
	changed := time.Now()
	eventually.Holds(t, "the file has settled", func() bool { return time.Since(changed) > 1100*time.Millisecond })
	// The first write is in a block that differs anyway, and the second in one that still has the manifest's digest.
	r.a.before(move.Copying.String(), sync.OnceValue(func() error {
		return errors.Join(overwrite(3*page), overwrite(9*mib))
	}))
	if sent := r.moveBack(); sent > 4*page+4*listing {
		t.Errorf("%d bytes were sent for 4 changed pages", sent)
	}
}
