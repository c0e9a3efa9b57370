package treeaudit

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestAnExpectedDigestNeverReplacesAReading(t *testing.T) {
	dir := t.TempDir()
	read := func(content []byte, earlier []*Entry, expected []uint64) []*Entry {
		must.OK(t, os.WriteFile(filepath.Join(dir, "f"), content, 0o600))
		tree, err := Open(dir)
		must.OK(t, err)
		defer tree.Close()
		entries, err := tree.List(t.Context(), Matching(nil), earlier)
		must.OK(t, err)
		must.OK(t, tree.Digest(t.Context(), entries, func(*Entry) []uint64 { return expected }))
		return entries
	}
	content := bytes.Repeat([]byte("x"), 4*BlockSize)
	first := read(content, nil, nil)
	content[BlockSize]++
	expected := read(content, nil, nil)[1].Blocks
	content[BlockSize]++   // the changed block arrives damaged
	content[2*BlockSize]++ // and its write is too long
	got, actual := read(content, first, expected)[1].Blocks, read(content, nil, nil)[1].Blocks
	if !slices.Equal(got, actual) || slices.Equal(got, expected) {
		t.Errorf("got %x, the file has %x, and %x was expected", got, actual, expected)
	}
}

func TestALaterListingEqualsAFreshOne(t *testing.T) {
	dir := t.TempDir()
	run := func(script string) { must.OK(t, exec.Command("sh", "-ec", `cd "$0"; `+script, dir).Run()) }
	run("mkdir -p a/b/c a-b z; touch a/1 a/b/2 a/b/c/3 a-b/4 z/5")
	tree, err := Open(dir)
	must.OK(t, err)
	defer tree.Close()
	var earlier []*Entry
	for _, script := range []string{
		"true", "touch a/b/new", "rm a/b/c/3", "mv a/b z/b", "rm a/1; mkdir a/1; touch a/1/6", "rm -r z; touch z",
		"touch -r a ref; touch a/hidden; touch -r ref a", "chmod 600 ref", "echo x >ref", "ln a-b/4 y", "mv a-b zz",
		"rm y",
	} {
		eventually.Holds(t, "the entries have ctimeReliable", func() bool {
			earlier, err = tree.List(t.Context(), Matching(nil), earlier)
			must.OK(t, err)
			return !slices.ContainsFunc(earlier, func(e *Entry) bool { return !e.ctimeReliable })
		})
		run(script)
		later, laterErr := tree.List(t.Context(), Matching(nil), earlier)
		fresh, freshErr := tree.List(t.Context(), Matching(nil), nil)
		must.OK(t, errors.Join(laterErr, freshErr))
		if !slices.EqualFunc(later, fresh, sameEntry) {
			t.Errorf("after %q: got %v, want %v", script, later, fresh)
		}
	}
}

// sameEntry ignores ctimeReliable, which depends on the time of the listing.
func sameEntry(a, b *Entry) bool {
	other := *b
	other.ctimeReliable = a.ctimeReliable
	return reflect.DeepEqual(*a, other)
}

func TestListingsShareOnlyUnchangedEntries(t *testing.T) {
	dir := t.TempDir()
	must.OK(t, os.WriteFile(filepath.Join(dir, "changed"), nil, 0o600))
	must.OK(t, os.WriteFile(filepath.Join(dir, "unchanged"), nil, 0o600))
	tree, err := Open(dir)
	must.OK(t, err)
	defer tree.Close()
	var earlier []*Entry
	eventually.Holds(t, "the files have ctimeReliable", func() bool {
		earlier, err = tree.List(t.Context(), Matching(nil), nil)
		must.OK(t, err)
		return earlier[1].ctimeReliable && earlier[2].ctimeReliable
	})
	must.OK(t, os.WriteFile(filepath.Join(dir, "changed"), []byte("x"), 0o600))
	later, err := tree.List(t.Context(), Matching(nil), earlier)
	must.OK(t, err)
	if earlier[1].Size != 0 || later[1].Size != 1 {
		t.Errorf("the changed file had %d bytes and has %d, want 0 and 1", earlier[1].Size, later[1].Size)
	}
	if later[2] != earlier[2] {
		t.Error("the unchanged file has a second entry")
	}
}

func TestCompareNamesThePathsOfEitherSide(t *testing.T) {
	listing := func(letters string) Listing {
		return Listing{Len: len(letters), At: func(i int) Named { return Named{Path: letters[i : i+1]} }}
	}
	for _, c := range []struct{ source, destination, missing, extra string }{
		{"ab", "ab", "", ""}, {"ab", "", "ab", ""}, {"", "ab", "", "ab"},
		{"acd", "bce", "ad", "be"}, {"bce", "acd", "be", "ad"},
	} {
		got := map[string]string{}
		Compare(listing(c.source), listing(c.destination), func(path, difference string) { got[difference] += path })
		if got["missing on the destination"] != c.missing || got["exists only on the destination"] != c.extra {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestNameFollowsTheSourceOnlyWhereTheHostCannotTell(t *testing.T) {
	var n Namer
	e := &Entry{Path: "f", Modified: Time{Sec: 10}}
	for _, c := range []struct {
		like Named
		tick time.Duration
		user string
		nsec int64
	}{
		{Named{User: "0", Modified: Time{10, 5}}, time.Second, "0", 5},
		{Named{User: "root", Modified: Time{10, 5}}, time.Nanosecond, "root", 0},
		{Named{User: "nobody", Modified: Time{11, 5}}, time.Second, "root", 0},
	} {
		if got := n.Name(e, c.like, c.tick); got.User != c.user || got.Modified != (Time{10, c.nsec}) || n.Err != nil {
			t.Errorf("like %+v: got %+v, %v", c.like, got, n.Err)
		}
	}
}
