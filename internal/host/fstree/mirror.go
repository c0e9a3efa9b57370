package fstree

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/destroy"
)

// Mirror gives a copy the structure and metadata of a listing. The caller creates, writes and removes the files with
// content. Prepare does most of the work in advance, so that Finish only handles links and what has changed since.
//
// The copy must start in the state that Strip leaves. After Finish or an error, strip it and use a new Mirror.
type Mirror struct {
	writer
	// Around, if set, wraps each change that the mirror makes to the metadata of a file with content. It must call
	// change and return its error. Calls for different files are concurrent.
	Around func(path string, change func() error) error
	// AnyLink admits symbolic links that leave the tree. The mirror never follows a link.
	AnyLink bool
	// prepared is the listing of the last Prepare.
	prepared []Entry

	mu sync.Mutex
	// stale holds the files in prepared whose metadata must be set again.
	stale map[Name]bool
}

// NewMirror returns a Mirror for the copy in dir.
func NewMirror(dir *Dir) *Mirror { return &Mirror{writer: newWriter(dir), stale: map[Name]bool{}} }

// Touch must precede each change to a file. It is safe for concurrent use, except during Prepare and Finish.
func (m *Mirror) Touch(path string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, listed := Order.Find(m.prepared, Name(path))
	if !listed || m.stale[Name(path)] {
		return nil
	}
	if m.prepared[i].HasContent() { // it may be read-only
		if err := m.dir.chmod(path, 0o700); err != nil && !Vanished(err) {
			return err
		}
	}
	m.stale[Name(path)] = true
	return nil
}

// Prepare creates the directories and sets the metadata that does not hinder later writes. Files may be missing. It
// returns the paths that the caller must sync.
func (m *Mirror) Prepare(ctx context.Context, entries []Entry) ([]string, error) {
	return m.apply(ctx, entries, false)
}

// Finish makes the copy match entries exactly. It returns the paths that the caller must sync.
func (m *Mirror) Finish(ctx context.Context, entries []Entry) ([]string, error) {
	return m.apply(ctx, entries, true)
}

// deferred reports whether an entry's owner and mode are left to Finish. Until then the copy has no links that could
// redirect a write, all its directories are writable, and its root keeps other users out.
func deferred(e *Entry) bool {
	writableDir := e.Mode.IsDir() && e.Mode&0o700 == 0o700 && e.Path != "."
	return e.ModTime.IsZero() || !e.HasContent() && !writableDir
}

func (m *Mirror) apply(ctx context.Context, entries []Entry, final bool) (unsynced []string, err error) {
	parents, err := parentsOf(entries, m.AnyLink)
	if err != nil {
		return nil, err
	}
	changed, err := m.compare(entries)
	if err != nil {
		return nil, err
	}
	if err := m.build(entries, parents, changed, final); err != nil {
		return nil, err
	}
	var dirs, others []*Entry
	for i := range entries {
		e := &entries[i]
		due := changed[i] && !m.stale[e.Path]
		if deferred(e) {
			due = final
		}
		switch {
		case e.Mode.IsDir() && (due || !e.ModTime.IsZero() && !m.intact(e)):
			dirs = append(dirs, e)
		case !due:
			continue
		case e.HardLink == "":
			others = append(others, e)
		}
		if e.Mode.IsDir() || e.Mode.IsRegular() {
			unsynced = append(unsynced, string(e.Path))
		}
	}
	set := func(e *Entry) error {
		if deferred(e) && !final {
			return m.dir.setModTime(string(e.Path), e.ModTime)
		}
		if err := cmp.Or(ctx.Err(), m.setMetadata(*e)); err != nil {
			return fmt.Errorf("set the metadata of %q: %w", e.Path, err)
		}
		return nil
	}
	err = Each(others, func(e *Entry) error {
		if m.Around == nil || !e.HasContent() {
			return set(e)
		}
		return m.Around(string(e.Path), func() error { return set(e) })
	})
	if err != nil {
		return nil, err
	}
	// Children come first, because a directory's mode may deny access to them.
	for _, e := range slices.Backward(dirs) {
		if err := set(e); err != nil {
			return nil, err
		}
	}
	m.prepared = entries
	return unsynced, nil
}

// compare reports for each entry whether it has changed since Prepare, and removes the directories that are gone.
func (m *Mirror) compare(entries []Entry) (changed []bool, err error) {
	changed = make([]bool, 0, len(entries))
	for old, e := range Order.Pairs(m.prepared, entries) {
		if e != nil {
			changed = append(changed, old == nil || !old.Equal(e) || m.stale[e.Path])
		}
		if old == nil || !old.Mode.IsDir() || e != nil && e.Mode.IsDir() {
			continue
		}
		info, err := m.dir.Lstat(string(old.Path))
		if err == nil && info.Mode.IsDir() {
			err = destroy.RemoveAll(m.dir.Join(string(old.Path)), unlisted)
		}
		if err != nil && !Vanished(err) {
			return nil, err
		}
	}
	clear(m.stale)
	return changed, nil
}

// intact reports whether a directory still has the time that Prepare set. If so, no name in it was added or removed.
func (m *Mirror) intact(e *Entry) bool {
	info, err := m.dir.Lstat(string(e.Path))
	return err == nil && info.Mode.IsDir() && info.ModTime == e.ModTime
}

// build creates the entries without content, removes unlisted names and checks that the files exist. It reads only the
// directories that have changed. Before the final listing, a missing file is marked as stale.
func (m *Mirror) build(entries []Entry, parents []int32, changed []bool, final bool) (err error) {
	read, found := make([]bool, len(entries)), make([]bool, len(entries))
	for i := range entries {
		e := &entries[i]
		switch {
		case e.Mode.IsDir():
			if read[i] = changed[i] || !m.intact(e); read[i] {
				err = cmp.Or(m.create(*e), m.prune(e.Path, entries, found))
			}
		case !e.HasContent():
			if final {
				err = m.create(*e)
			}
		case found[i] || !changed[i] && !read[parents[i]]:
		default:
			if _, err = m.dir.Lstat(string(e.Path)); Vanished(err) && !final {
				m.stale[e.Path], err = true, nil
			}
		}
		if err != nil {
			return fmt.Errorf("reproduce %q: %w", e.Path, err)
		}
	}
	return nil
}

// prune removes the names in dir that are unlisted or have the wrong type, and marks the others in found.
func (m *Mirror) prune(dir Name, entries []Entry, found []bool) error {
	children, err := m.dir.children(string(dir))
	if err != nil {
		return err
	}
	for _, c := range children {
		if i, listed := Order.Find(entries, Name(c.path)); listed && entries[i].Mode.Type() == c.kind {
			found[i] = true
		} else if err := destroy.RemoveAll(m.dir.Join(c.path), unlisted); err != nil {
			return err
		}
	}
	return nil
}

// parentsOf checks that entries form a tree in walk order, and returns the index of each entry's parent. Every parent
// must be a listed directory, so that no path leads through a symbolic link.
func parentsOf(entries []Entry, anyLink bool) ([]int32, error) {
	if len(entries) == 0 || entries[0].Path != "." || entries[0].Mode.Type() != fs.ModeDir {
		return nil, errors.New("the listing does not start with the root directory")
	}
	parents := make([]int32, len(entries))
	for i := 1; i < len(entries); i++ {
		e := &entries[i]
		path := string(e.Path)
		dir, name := filepath.Split(path)
		if name == "" || name == "." || name == ".." || e.Link != "" && !anyLink && !staysInside(path, string(e.Link)) {
			return nil, fmt.Errorf("%q leads outside the tree", path)
		}
		parent := int32(i - 1)
		for parent > 0 && entries[parent].Path != Name(strings.TrimSuffix(dir, "/")) {
			parent = parents[parent]
		}
		orphan := parent == 0 && dir != "" || entries[parent].Mode.Type() != fs.ModeDir
		if orphan || ComparePaths(entries[i-1].Path, e.Path) >= 0 {
			return nil, fmt.Errorf("%q is out of order or has no parent directory", path)
		}
		parents[i] = parent
		if e.HardLink == "" {
			continue
		}
		if j, ok := Order.Find(entries[:i], e.HardLink); !ok || entries[j].Mode.Type() != e.Mode.Type() ||
			e.Mode.IsDir() {
			return nil, fmt.Errorf("%q is a hard link to an unknown file", path)
		}
	}
	return parents, nil
}
