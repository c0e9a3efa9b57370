package directory

import (
	"cmp"
	"context"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// A freeze looks for up to maxUnsentFound omitted files with contents, and names the maxUnsentNamed largest.
const maxUnsentFound, maxUnsentNamed = 100, 3

// checkPosition compares the position that Driver.Check has found in the copy with that of the source's freeze.
//
// Invariant I5: zero means either that Check reports no positions, or that the copy has no writes. Only a copy with all
// of the source's contents rules out the latter.
func (st *staging) checkPosition(ctx context.Context, r record, found uint64) error {
	if r.Position == 0 || found == r.Position {
		return nil
	}
	refuse := func(detail string) error {
		return cluster.Errorf(cluster.ReasonCorrupt,
			"the copy of partition %s ends at position %d, but its source at %d%s", st.ps.p, found, r.Position, detail)
	}
	if found > 0 {
		return refuse("")
	}
	switch scope, err := st.finalScope(ctx, r); {
	case err != nil:
		return err
	case len(scope.Unsent) > 0:
		return refuse(", and the move has omitted " + strings.Join(scope.Unsent, ", ") +
			": the driver must not omit a file that holds writes, and its Check must report the position")
	case scope.Unsent == nil && len(scope.Omitted) > 0:
		return refuse(", and the source does not report whether " + strings.Join(scope.Omitted, ", ") +
			" omits any contents: upgrade its agent, or make the driver's Check report the position")
	}
	return nil
}

// finalScope returns what the source has left out. If the source does not say, this node's driver gives the patterns.
func (st *staging) finalScope(ctx context.Context, r record) (treeScope, error) {
	st.mu.Lock()
	final := st.mu.final
	st.mu.Unlock()
	if final != nil && final.Scope != nil {
		return *final.Scope, nil
	}
	use, err := st.s.opts.Driver.Files(ctx, st.ps.partition(r), 0)
	return treeScope{Omitted: use.Omitted}, err
}

// omit returns the filter of a scan. In a freeze, the filter notes the paths that the driver omits.
func (l *listing) omit() fstree.Omit {
	skips := omitted(l.use)
	return func(path string, isDir bool) bool {
		skip := skips(path, isDir)
		if skip && l.frozen && !strings.HasPrefix(path, mountAwayName) {
			l.skipped = append(l.skipped, path)
		}
		return skip
	}
}

// unsent returns a few omitted files that have contents, largest first. The result is never nil. A symbolic link counts
// by its target, and an entry that cannot be read counts as having contents.
func (l *listing) unsent() []string {
	sizes := map[string]int64{}
	visit := func(path string, entry fs.DirEntry, err error) error {
		if len(sizes) >= maxUnsentFound {
			return fs.SkipAll
		}
		if err == nil && entry.IsDir() {
			return nil
		}
		name, _ := filepath.Rel(l.dir, path) // path is below l.dir
		switch info, err := os.Stat(path); {
		case fstree.Vanished(err):
		case err != nil || info.IsDir():
			sizes[name] = 0
		case info.Mode().IsRegular() && info.Size() > 0:
			sizes[name] = info.Size()
		}
		return nil
	}
	for _, path := range l.skipped {
		if len(sizes) < maxUnsentFound {
			_ = filepath.WalkDir(filepath.Join(l.dir, path), visit) // visit handles every error
		}
	}
	names := slices.AppendSeq([]string{}, maps.Keys(sizes))
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b)) })
	return names[:min(len(names), maxUnsentNamed)]
}
