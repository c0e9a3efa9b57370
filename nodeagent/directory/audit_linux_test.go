package directory

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/treeaudit"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// fileMove is move 9 of part between two stores.
type fileMove struct {
	t        *testing.T
	src, dst *Store
	dir      string // of the source's service
	st       *staging
}

// overwrite is a shell command that changes one byte of a file in place.
func overwrite(path string, at int) string {
	return fmt.Sprintf("printf '!' | dd of=%s bs=1 seek=%d conv=notrunc", path, at)
}

func newFileMove(t *testing.T) *fileMove { return newFileMoveBetween(t, t.TempDir(), t.TempDir()) }

func newFileMoveBetween(t *testing.T, source, destination string) *fileMove {
	m := &fileMove{t: t, dst: open(t, destination, patterned{newNotes()})}
	m.src, m.dir = servedIn(t, source)
	shell(t, m.dir, `yes | head -c 3000000 >large; echo small >small; : >empty; ln small twin; ln -s small link
		truncate -s 5M sparse; echo end >>sparse; echo x >a.tmp; echo x >gone`)
	m.stage()
	return m
}

func (m *fileMove) stage() {
	st, err := m.dst.Stage(m.t.Context(), part, 9)
	must.OK(m.t, err)
	m.st = st.(*staging)
}

// pass stages what differs from a new manifest, and touches no other file.
func (m *fileMove) pass() store.Manifest {
	manifest, err := m.src.IncrementalManifest(part, nil)
	must.OK(m.t, err)
	for _, have := range m.st.Files() {
		if !slices.ContainsFunc(manifest.Files, func(f store.File) bool { return f.Name == have.Name }) {
			must.OK(m.t, m.st.Remove(have.Name))
		}
	}
	differing := slices.DeleteFunc(slices.Clone(manifest.Files), func(f store.File) bool {
		have, ok := m.st.File(f.Name)
		return ok && have.Size == f.Size && slices.Equal(have.Blocks, f.Blocks)
	})
	pull(m.t, m.src, m.st, store.Manifest{Files: differing})
	return manifest
}

// copyAndCompare is the move up to its freeze.
func (m *fileMove) copyAndCompare() {
	manifest := m.pass()
	for _, f := range manifest.Files {
		if f.Blocks != nil {
			must.OK(m.t, m.st.SyncAndCompare(m.t.Context(), f))
		}
	}
	must.OK(m.t, m.st.Prepare(m.t.Context(), manifest))
}

func (m *fileMove) freezeAndFinalize() (cluster.Bytes, error) {
	must.OK(m.t, m.src.Freeze(m.t.Context(), part, token(1)))
	return m.st.Finalize(m.t.Context(), m.pass())
}

// flip finishes a finalized move, and lets the new owner change its files.
func (m *fileMove) flip() {
	must.OK(m.t, m.st.Install(store.Pending{MoveID: 9, Handoff: 1}))
	must.OK(m.t, errors.Join(m.dst.ConfirmFlip(part, 9), m.dst.Open(part, 2), m.src.Close(part)))
	shell(m.t, filepath.Join(m.dst.root.activeDir(part), dataName), "echo new >>small; rm sparse")
}

func (m *fileMove) run() {
	m.copyAndCompare()
	shell(m.t, m.dir, "rm gone; echo late >late; "+overwrite("large", 7))
	_, err := m.freezeAndFinalize()
	must.OK(m.t, err)
	m.flip()
}

// audit returns the files that differ. Both stores are restarted first.
func (m *fileMove) audit() (files []string, err error) {
	arrival, err := open(m.t, m.dst.opts.Dir, newNotes()).Arrival(m.t.Context(), part, 9)
	if err != nil {
		return nil, err
	}
	found, err := open(m.t, m.src.opts.Dir, newNotes()).AuditCopy(m.t.Context(), part, topicID, 9, arrival)
	for _, mismatch := range found {
		files = append(files, mismatch.File)
	}
	return files, err
}

func (m *fileMove) frozenDir() string { return filepath.Join(m.src.root.activeDir(part), awayName) }

// Changing the frozen source has the same result as a change that the copy missed.
func TestAuditNamesWhatTheDestinationDidNotStartOn(t *testing.T) {
	for script, want := range map[string][]string{
		"true":                     nil,
		"echo y >b.tmp":            nil,
		"echo more >>empty":        {"empty"},
		"mkdir new; : >new/a":      {"new", "new/a"},
		"rm late twin":             {"late", "twin"},
		"chmod 400 large":          {"large"},
		"ln -sfn large link":       {"link"},
		"rm twin; cp small twin":   {"twin"},
		overwrite("sparse", 2<<20): {"sparse"},
		"cp -p large a.tmp; " + overwrite("large", 2999999) + "; touch -r a.tmp large": {"large"},
	} {
		t.Run(script, func(t *testing.T) {
			m := newFileMove(t)
			m.run()
			shell(t, m.frozenDir(), script)
			got, err := m.audit()
			if diff := cmp.Diff(want, got); diff != "" || err != nil {
				t.Errorf("error %v, mismatches (-want +got):\n%s", err, diff)
			}
		})
	}
}

func TestWriteAfterTheAuditIsNoticed(t *testing.T) {
	for script, want := range map[string]string{
		"true":                                  "",
		"chmod 400 large; ln late ../x":         "",
		overwrite("large", 9):                   "large",
		"mkdir new; echo upload >new/a":         "new/a",
		"touch -t 200101010000 ../o; mv ../o o": "o",
		"rm late; mkdir new":                    "",
	} {
		t.Run(script, func(t *testing.T) {
			m := newFileMove(t)
			m.run()
			_, err := m.audit()
			must.OK(t, err)
			awaitClockTick(t)
			shell(t, m.frozenDir(), script)
			if got, err := m.src.ChangedSinceAudit(part, topicID, 9); got != want || err != nil {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		})
	}
}

func TestAuditFollowsTheCopyAndBoundsItsResult(t *testing.T) {
	m := newFileMove(t)
	m.run()
	shell(t, m.frozenDir(), "touch $(seq 150)")
	must.OK(t, errors.Join(m.src.Quarantine(part, topicID), m.dst.Quarantine(part, 9)))
	if got, err := m.audit(); len(got) != maxMismatches+1 || err != nil {
		t.Errorf("got %d mismatches, %v", len(got), err)
	}
	must.OK(t, m.src.Delete(part, store.Quarantined, topicID))
	if got, err := m.audit(); err == nil || errors.Is(err, store.ErrNotAuditable) {
		t.Errorf("the audit of a deleted copy returned %v, %v", got, err)
	}
}

func TestOnlyAnOlderReleaseExcusesAMissingArrival(t *testing.T) {
	m := newFileMove(t)
	m.run()
	must.OK(t, os.Remove(filepath.Join(m.dst.root.activeDir(part), auditListingName)))
	if _, err := m.audit(); err == nil || errors.Is(err, store.ErrNotAuditable) {
		t.Errorf("with a lost reading: %v", err)
	}
	must.OK(t, changeRecord(m.dst, func(r *record) { r.Arrival = "" }))
	if _, err := m.audit(); !errors.Is(err, store.ErrNotAuditable) {
		t.Errorf("with an older record: %v", err)
	}
}

func TestI5StagedFilesThatChangedAfterTheirComparisonAreNotInstalled(t *testing.T) {
	need.Slow(t)
	for name, c := range map[string]struct{ staged, source string }{
		"overwritten":       {staged: overwrite("large", 2<<20)},
		"same time":         {staged: "cp -p small ../t; " + overwrite("small", 0) + "; touch -r ../t small"},
		"truncated":         {staged: "truncate -s 9 large"},
		"no longer empty":   {staged: "echo x >empty"},
		"removed":           {staged: "rm small"},
		"listing":           {staged: overwrite("../tree", 12)},
		"before a patch":    {staged: overwrite("large", 2<<20), source: overwrite("large", 0)},
		"before a new mode": {staged: overwrite("large", 2<<20), source: "chmod 640 large; touch -d 2020-01-01 large"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newFileMove(t)
			awaitQuiet(t)
			m.copyAndCompare()
			awaitClockTick(t)
			shell(t, m.st.data(), c.staged)
			if c.source != "" {
				shell(t, m.dir, c.source)
				awaitQuiet(t)
				must.OK(t, m.st.Prepare(t.Context(), m.pass()))
			}
			_, err := m.freezeAndFinalize()
			if err == nil {
				err = m.st.Install(store.Pending{MoveID: 9, Handoff: 1})
			}
			if cluster.ReasonOf(err) != cluster.ReasonCorrupt {
				t.Fatalf("got %v", err)
			}
			must.OK(t, errors.Join(m.st.Close(), m.dst.Rollback(part, 9)))
			m.stage()
			_, err = m.freezeAndFinalize()
			must.OK(t, err)
			shell(t, m.frozenDir(), "for f in large small empty; do cmp $f '"+m.st.data()+"'/$f; done")
			m.flip()
			if got, err := m.audit(); got != nil || err != nil {
				t.Errorf("the repaired copy differs in %q, %v", got, err)
			}
		})
	}
}

func TestTheFreezeReadsAgainOnlyWhatWasTouched(t *testing.T) {
	m := newFileMove(t)
	awaitQuiet(t)
	m.copyAndCompare()
	awaitClockTick(t)
	shell(t, m.st.data(), "chmod 606 large")
	const large, listings = 3000000, 4096
	if read, err := m.freezeAndFinalize(); err != nil || read < large || read > large+listings {
		t.Errorf("read %d bytes, %v", read, err)
	}
	if info, err := os.Stat(filepath.Join(m.st.data(), "large")); err != nil || info.Mode() == 0o606 {
		t.Errorf("the mode was not restored: %v", err)
	}
}

// Releases up to 0.7 hold the entries of an auditListing by value.
func TestAReadingKeepsItsStoredFormat(t *testing.T) {
	type released struct{ Entries []treeaudit.Entry }
	want := released{[]treeaudit.Entry{{Path: "."}, {Path: "a", Size: 1, Blocks: []uint64{7}}}}
	var stored bytes.Buffer
	var current auditListing
	var got released
	must.OK(t, gob.NewEncoder(&stored).Encode(want))
	must.OK(t, gob.NewDecoder(&stored).Decode(&current))
	must.OK(t, gob.NewEncoder(&stored).Encode(current))
	must.OK(t, gob.NewDecoder(&stored).Decode(&got))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func FuzzArrival(f *testing.F) {
	f.Add(appendDigestRecord(nil, "a", fileDigests{store.BlockSize + 1, []uint64{1, 2}}))
	f.Add([]byte(arrivedFiles + "\n\x1f\x8b"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if kind, parts, err := decodeArrival(data); err == nil && len(parts) != len(arrivalFiles[kind]) {
			t.Errorf("%s has %d parts", kind, len(parts))
		}
		files, _ := decodeDigestLog(data)
		for path, d := range files {
			again, err := decodeDigestLog(appendDigestRecord(nil, path, d))
			if err != nil || again[path].size != d.size || !slices.Equal(again[path].blocks, d.blocks) {
				t.Errorf("%q: %v became %v: %v", path, d, again[path], err)
			}
		}
	})
}

// Each script stands for a bug that changes the copy after the staging has verified it.
func TestAuditReadsWhatWasInstalled(t *testing.T) {
	for _, c := range []struct {
		beforeCheck, beforeStart string
		want                     []string
	}{
		{beforeCheck: "chmod 600 large", want: []string{"large"}},
		{beforeCheck: "chmod 1777 .", want: []string{"."}},
		{beforeCheck: "touch -d 2001-01-01 empty", want: []string{"empty"}},
		{beforeCheck: "rm empty; : >extra", want: []string{".", "empty", "extra"}},
		{beforeCheck: "ln -sfn large link", want: []string{".", "link"}},
		{beforeCheck: "rm twin; cp -p small twin", want: []string{".", "twin"}},
		{beforeStart: "truncate -s 9 sparse", want: []string{"sparse"}},
		{beforeStart: "chmod 1777 .", want: []string{"."}},
		{beforeStart: "rm empty", want: []string{"."}},
	} {
		t.Run(c.beforeCheck+"|"+c.beforeStart, func(t *testing.T) {
			m := newFileMove(t)
			shell(t, m.dir, "touch -d 2020-01-01 .")
			m.copyAndCompare()
			_, err := m.freezeAndFinalize()
			must.OK(t, err)
			shell(t, m.st.data(), c.beforeCheck)
			must.OK(t, m.st.Install(store.Pending{MoveID: 9, Handoff: 1}))
			if c.beforeStart != "" {
				awaitClockTick(t)
				shell(t, filepath.Join(m.dst.root.activeDir(part), awayName), c.beforeStart)
			}
			must.OK(t, errors.Join(m.dst.ConfirmFlip(part, 9), m.dst.Open(part, 2), m.src.Close(part)))
			got, err := m.audit()
			if diff := cmp.Diff(c.want, got); diff != "" || err != nil {
				t.Errorf("error %v, mismatches (-want +got):\n%s", err, diff)
			}
		})
	}
}

// The chmod stands for a bug in the source's fence, which both copies then show.
func TestAuditKnowsTheRootFromBeforeTheFence(t *testing.T) {
	m := newFileMove(t)
	m.copyAndCompare()
	must.OK(t, m.src.Freeze(t.Context(), part, token(1)))
	shell(t, m.frozenDir(), "chmod 1777 .")
	_, err := m.st.Finalize(t.Context(), m.pass())
	must.OK(t, err)
	m.flip()
	arrival, err := m.dst.Arrival(t.Context(), part, 9)
	must.OK(t, err)
	got, err := m.src.AuditCopy(t.Context(), part, topicID, 9, arrival)
	if len(got) != 1 || !strings.Contains(got[0].Detail, "where it had mode 07") || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestAuditComparesAttributes(t *testing.T) {
	for value, want := range map[string][]string{"": nil, "changed": {"large"}} {
		m := newFileMove(t)
		need.Available(t, "user attributes", unix.Setxattr(filepath.Join(m.dir, "large"), "user.empty", nil, 0))
		m.copyAndCompare()
		_, err := m.freezeAndFinalize()
		must.OK(t, errors.Join(err, unix.Setxattr(filepath.Join(m.st.data(), "large"), "user.empty", []byte(value), 0)))
		m.flip()
		if got, err := m.audit(); !slices.Equal(got, want) || err != nil {
			t.Errorf("with the value %q: %q, %v", value, got, err)
		}
	}
}
