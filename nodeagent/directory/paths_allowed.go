package directory

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/host/datadir"
)

// maxBaseName limits a data directory's name, so that the name with its longest fence suffixes fits in NAME_MAX.
const maxBaseName = 190

// checkDataPath returns a BLOCKED error if a service's data may not be at dir, whatever dir holds. Adoptions and moves
// share this check, because a path accepted for adoption must also be accepted for a move back.
func (s *Store) checkDataPath(dir string) error {
	if len(filepath.Base(dir)) > maxBaseName {
		return blocked("the last element of %s is longer than %d bytes", dir, maxBaseName)
	}
	if s.overlapsAgent(dir) {
		return blocked("%s holds the agent's own files, or is among them: use a directory outside its data_dir and "+
			"the directories of its stores", dir)
	}
	return checkNoController(dir)
}

// overlapsAgent reports whether dir overlaps the agent's program, its data directory, or that of any of its stores.
func (s *Store) overlapsAgent(dir string) bool {
	program, _ := os.Executable() // empty if it is unknown
	own := []string{program, s.opts.AgentDir}
	for _, other := range s.nodeStores() {
		own = append(own, other.opts.Dir)
	}
	return slices.ContainsFunc(own, func(path string) bool {
		return path != "" && (overlap(dir, path) || overlap(dir, resolved(path)))
	})
}

// isManagedCopy reports whether dir is where a store's layout has the files of a copy. An operator recovers such a copy
// by adopting it in place, because the disk may have no space for a second one.
func (s *Store) isManagedCopy(dir string) bool {
	copyDir := filepath.Dir(dir)
	if !isFilesName(filepath.Base(dir)) {
		return false
	}
	root := filepath.Dir(filepath.Dir(copyDir))
	return slices.ContainsFunc(s.nodeStores(), func(other *Store) bool { return resolved(other.opts.Dir) == root })
}

// isFilesName reports whether an entry of a copy's directory can hold the copy's files. Files that were adopted in
// place get a suffix when they are fenced.
func isFilesName(name string) bool {
	base, _, _ := strings.Cut(name, "."+awayName)
	return (base == dataName || base == awayName) && !strings.HasSuffix(name, deletingSuffix)
}

// resolved returns path without symbolic links, or unchanged if it cannot be resolved.
func resolved(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}
	return path
}

// controllerDepth is how many levels below a directory are searched for a controller's files.
const controllerDepth = 2

// checkNoController returns a BLOCKED error if dir overlaps the data directory of a controller on this host, running or
// not. A move would fence and delete the controller's files, and replacing the controller would erase the partition.
func checkNoController(dir string) error {
	found := ""
	for parent := dir; found == "" && parent != filepath.Dir(parent); parent = filepath.Dir(parent) {
		if datadir.IsController(parent) {
			found = parent
		}
	}
	// The callback returns no error: what the agent cannot read, it cannot move either.
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case found != "":
			return fs.SkipAll
		case err != nil || !entry.IsDir():
		case datadir.IsController(path):
			found = path
		case strings.Count(strings.TrimPrefix(path, dir), "/") >= controllerDepth:
			return fs.SkipDir
		}
		return nil
	})
	if found == "" {
		return nil
	}
	return blocked("%s overlaps %s, the data directory of a controller: choose another directory", dir, found)
}
