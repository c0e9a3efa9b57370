package directory

import (
	"cmp"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// The paths of an adopted directory lie among an operator's files, and within reach of the node's other stores. A name
// alone therefore does not prove that the file with that name belongs to a copy.

// nodeStores returns all directory stores of the node, including s.
func (s *Store) nodeStores() []*Store {
	var all []*Store
	if s.opts.Siblings != nil {
		all = s.opts.Siblings()
	}
	if !slices.Contains(all, s) {
		all = append(slices.Clip(all), s)
	}
	return all
}

// nodeSlots returns the slots of all directory stores of the node.
func (s *Store) nodeSlots() (all []*slot) {
	for _, other := range s.nodeStores() {
		all = append(all, other.allSlots()...)
	}
	return all
}

// checkUnused refuses to let a partition adopt files that another store serves, or the fenced files of an active
// copy. The old copy of a move stays active until it is deleted, and would take the new partition's files along.
func (s *Store) checkUnused(name, dir string) error {
	for _, other := range s.nodeStores() {
		for _, sl := range other.allSlots() {
			r, _ := sl.active()
			if r == nil || r.Released {
				continue
			}
			// A replacement first quarantines its partition's old copy. That renames no adopted directory, and
			// disownReadopted then hands the files over.
			replaces := other == s && r.Name == name && r.Adopted != ""
			switch at := sl.files(*r); {
			case other != s && overlap(at.data, dir):
				return cluster.Errorf(cluster.ReasonAlreadyExists, "%s is already the directory of %s", at.data, r.Name)
			case overlap(at.away, dir) && !replaces:
				return blocked("%s belongs to a copy of %s, which the agent may rename or delete: "+
					"copy it with cp -a, and use the new directory", at.away, r.Name)
			}
		}
	}
	return nil
}

// checkMovable returns what blocks a move of the active copy, regardless of its files' contents.
func (s *Store) checkMovable(sl *slot, r record) error {
	if r.Released {
		return released(r)
	}
	if dir := sl.files(r).data; isSymlink(dir) && r.Adopted == "" {
		return becameSymlink(dir)
	}
	return cmp.Or(r.checkFenceable(), checkNoMounts(sl.files(r).current()))
}

// neighborBlockers returns an error for each other server that fencing the active copy would break.
func (s *Store) neighborBlockers(ctx context.Context, sl *slot, r record) []error {
	tenancy := s.opts.extras().Tenancy
	if tenancy == nil || r.Frozen {
		return nil
	}
	return tenancy.CheckNeighbors(ctx, sl.partition(r))
}

// checkFenceable returns an error if a freeze would stop the service, and then fail to fence or restore its directory.
func (r record) checkFenceable() error {
	if r.Adopted == "" || r.Frozen {
		return nil
	}
	if at := r.files(""); at.awayTaken() {
		return blocked("%s exists, but a move renames %s to that path: rename or remove what is there",
			at.away, at.data)
	}
	if isSymlink(r.Adopted) {
		return becameSymlink(r.Adopted)
	}
	return nil
}

func becameSymlink(dir string) error {
	return blocked("%s has become a symbolic link: move or mount the directory at that path", dir)
}

// awayTaken reports whether the fenced path is occupied although the data directory is at its unfenced path. It is
// false for a mount point.
func (f files) awayTaken() bool {
	if info, err := os.Lstat(f.data); f.mounted() || err != nil || !info.IsDir() {
		return false
	}
	_, err := os.Lstat(f.away)
	return err == nil
}

// unfence makes the active copy's files available to its service. An operator's file under the fenced name does not
// prevent that, unless the copy may be fenced: it is frozen, or has never started.
func (s *Store) unfence(sl *slot, r record) error {
	at := sl.files(r)
	if r.Adopted == "" || !at.awayTaken() {
		return at.unfence()
	}
	if exists(filepath.Join(sl.activeDir(), baselineName)) || s.awaitsBaseline(sl) || r.Frozen {
		return blocked("the files of %s are in %s, and %s is in their way: rename or remove it",
			r.Name, at.away, at.data)
	}
	return nil
}

func isSymlink(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

// maxNoticeBytes exceeds the length of any notice, which quotes one path.
const maxNoticeBytes = 8 << 10

// noticeOpenings identify a notice that a crash has cut short.
var noticeOpenings = []string{"naradctl-plane", "This partition is ", "This is a copy of a partition"}

// noticeReplaced reports whether an operator has put a regular file in the place of an adopted directory's notice. The
// notices of all releases name the program or the fenced path.
func (f files) noticeReplaced() bool {
	info, err := os.Lstat(f.data)
	if !strings.HasPrefix(f.away, f.data+"."+awayName) || err != nil || !info.Mode().IsRegular() {
		return false
	}
	if info.Size() > maxNoticeBytes {
		return true
	}
	content, err := os.ReadFile(f.data)
	text := strings.TrimRight(string(content), "\x00") // after a crash, unwritten blocks may read as zeros
	own := strings.Contains(text, "naradctl-plane") || strings.Contains(text, f.away) ||
		slices.ContainsFunc(noticeOpenings, func(opening string) bool {
			return strings.HasPrefix(opening, text) || strings.HasPrefix(text, opening)
		})
	return err != nil || !own
}
