package fstree

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// chunkSize is the number of entries that one goroutine probes. A smaller tree is walked without goroutines.
const chunkSize = 256

// workers returns the number of goroutines to use. The cap leaves most CPUs of a large host to its services.
func workers() int { return min(runtime.GOMAXPROCS(0), 8) }

// Omit reports whether a walk skips a path and everything below it. A nil Omit skips nothing.
type Omit func(path string, isDir bool) bool

// ComparePaths orders relative paths as a walk visits them: the root first, then depth first and by name.
func ComparePaths(a, b Name) int {
	switch {
	case a == b:
		return 0
	case a == ".":
		return -1
	case b == ".":
		return 1
	}
	for i := range min(len(a), len(b)) {
		switch {
		case a[i] == b[i]:
		case a[i] == '/':
			return -1
		case b[i] == '/':
			return 1
		default:
			return cmp.Compare(a[i], b[i])
		}
	}
	return cmp.Compare(len(a), len(b))
}

// Walk is Scan with lstat as the probe.
func Walk(root string, omit Omit, visit func(path string, info Info) error) error {
	return Scan(root, omit, func(d *Dir, path string, _ fs.FileMode) (Info, error) { return d.Lstat(path) }, visit)
}

// Scan calls probe concurrently with the path and type of each entry of a tree, and passes the results to visit one at
// a time, in the order of ComparePaths. It skips entries that vanish, and does not enter a directory whose path is
// longer than MaxPath, which Reader rejects. To stop early, visit returns fs.SkipAll.
func Scan[T any](
	root string, omit Omit, probe func(*Dir, string, fs.FileMode) (T, error), visit func(string, T) error,
) error {
	d, err := Open(root)
	if err != nil {
		return err
	}
	defer d.Close()
	s := scanner[T]{dir: d, omit: omit, probe: probe, visit: visit, filling: new(chunk[T])}
	if err = s.add(".", fs.ModeDir); err == nil {
		s.probeAll(s.filling)
		s.queue = append(s.queue, s.filling)
	}
	for _, c := range s.queue {
		c.probed.Wait()
		if err == nil {
			err = s.visitAll(c)
		}
	}
	if errors.Is(err, fs.SkipAll) {
		return nil
	}
	return err
}

type scanner[T any] struct {
	dir     *Dir
	omit    Omit
	probe   func(*Dir, string, fs.FileMode) (T, error)
	visit   func(string, T) error
	filling *chunk[T]
	// queue holds the chunks that are being probed, oldest first.
	queue []*chunk[T]
}

type chunk[T any] struct {
	items  []scanned[T]
	probed sync.WaitGroup
}

type scanned[T any] struct {
	child
	result T
	err    error
}

// add queues an entry and everything below it.
func (s *scanner[T]) add(path string, kind fs.FileMode) error {
	s.filling.items = append(s.filling.items, scanned[T]{child: child{path, kind}})
	if len(s.filling.items) == chunkSize {
		if err := s.dispatch(); err != nil {
			return err
		}
	}
	if !kind.IsDir() || len(path) > MaxPath {
		return nil
	}
	children, err := s.dir.children(path)
	if err != nil && (path == "." || !Vanished(err)) {
		return err
	}
	for _, c := range children {
		if s.omit != nil && s.omit(c.path, c.kind.IsDir()) {
			continue
		}
		if err := s.add(c.path, c.kind); err != nil {
			return err
		}
	}
	return nil
}

// dispatch starts probing the full chunk. If the queue is full, it visits the oldest chunk and reuses it.
func (s *scanner[T]) dispatch() error {
	full := s.filling
	full.probed.Go(func() { s.probeAll(full) })
	s.queue = append(s.queue, full)
	if len(s.queue) <= workers()+2 {
		s.filling = &chunk[T]{items: make([]scanned[T], 0, chunkSize)}
		return nil
	}
	s.filling, s.queue = s.queue[0], s.queue[1:]
	s.filling.probed.Wait()
	err := s.visitAll(s.filling)
	s.filling.items = s.filling.items[:0]
	return err
}

func (s *scanner[T]) probeAll(c *chunk[T]) {
	for i := range c.items {
		item := &c.items[i]
		item.result, item.err = s.probe(s.dir, item.path, item.kind)
	}
}

func (s *scanner[T]) visitAll(c *chunk[T]) error {
	for _, item := range c.items {
		if Vanished(item.err) {
			continue
		}
		if item.err != nil {
			return item.err
		}
		if err := s.visit(item.path, item.result); err != nil {
			return err
		}
	}
	return nil
}

// child is the path and type of a directory entry.
type child struct {
	path string
	kind fs.FileMode
}

// children returns the sorted entries of a directory.
func (d *Dir) children(path string) ([]child, error) {
	fd, err := d.OpenFD(path, os.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), d.path+"/"+path)
	defer f.Close()
	entries, err := f.ReadDir(-1)
	prefix := path + "/"
	if path == "." {
		prefix = ""
	}
	out := make([]child, len(entries))
	for i, e := range entries {
		out[i] = child{prefix + e.Name(), e.Type()}
	}
	slices.SortFunc(out, func(a, b child) int { return strings.Compare(a.path, b.path) })
	return out, err
}

// Each calls fn for all items concurrently, and stops at the first error.
func Each[T any](items []T, fn func(T) error) error {
	var next atomic.Int64
	work := func() error {
		for i := next.Add(1); i <= int64(len(items)); i = next.Add(1) {
			if err := fn(items[i-1]); err != nil {
				next.Store(int64(len(items)))
				return err
			}
		}
		return nil
	}
	var g errgroup.Group
	for range min(workers(), len(items)) - 1 {
		g.Go(work)
	}
	return cmp.Or(work(), g.Wait())
}
