package fstree

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Older agents list a tree with filepath.WalkDir, and Mirror relies on the order.
func TestWalkAndComparePathsAgreeWithWalkDir(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"a", "a/b", "a b", "a.b", "a0", "-", ".a", "\xff"} {
		err := os.Mkdir(dir, 0o700)
		for i := range 400 {
			err = errors.Join(err, os.Symlink(".", fmt.Sprint(dir, "/", i)))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	var want []Name
	_ = filepath.WalkDir(".", func(path string, _ fs.DirEntry, _ error) error {
		want = append(want, Name(path))
		return nil
	})
	if !slices.IsSortedFunc(want, ComparePaths) {
		t.Error("ComparePaths has another order")
	}
	for _, limit := range []int{1, 300, len(want), len(want) + 1} {
		var got []Name
		err := Walk(".", nil, func(path string, _ Info) error {
			if got = append(got, Name(path)); len(got) == limit {
				return fs.SkipAll
			}
			return nil
		})
		if err != nil || !slices.Equal(got, want[:min(limit, len(want))]) {
			t.Errorf("limit %d: visited %d entries, error %v", limit, len(got), err)
		}
	}
}
