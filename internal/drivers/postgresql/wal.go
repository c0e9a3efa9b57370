package postgresql

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// A file move copies only the data directory. If pg_wal is a symbolic link, the move omits it, the freeze copies the
// WAL that is still needed into the data directory, and the destination renames that copy to pg_wal.
const (
	walDir     = "pg_wal"
	archiveDir = walDir + "/archive_status"
	carriedWAL = "naradctl-plane.wal"
	walNote    = "external-wal"
)

var segmentName = regexp.MustCompile(`^[0-9A-F]{24}$`)

func (s *server) hasExternalWAL() bool {
	info, err := os.Lstat(s.path(walDir))
	if err != nil {
		return s.host.Note(s.partition.Directory, walNote) != "" // the directory is fenced
	}
	return info.Mode()&fs.ModeSymlink != 0
}

// glob returns the paths below the data directory that match a pattern.
func (s *server) glob(pattern string) []string {
	matches, _ := fs.Glob(os.DirFS(s.partition.Directory), pattern) // the patterns are valid
	return matches
}

// slots returns the names of the replication slots on disk, except the driver's own.
func (s *server) slots() []string {
	var names []string
	for _, path := range s.glob("pg_replslot/*") {
		if name := filepath.Base(path); !strings.HasPrefix(name, slotPrefix) {
			names = append(names, name)
		}
	}
	return names
}

func (s *server) unarchived() []string { return s.glob(archiveDir + "/*.ready") }

func (s *server) packWAL(ctx context.Context) error {
	if !dbhost.Exists(s.path(walDir)) {
		return nil
	}
	if !s.hasExternalWAL() {
		return s.host.SetNote(s.partition.Directory, walNote, "")
	}
	if err := s.host.SetNote(s.partition.Directory, walNote, "yes"); err != nil {
		return err
	}
	if err := s.findPrograms(ctx); err != nil {
		return err
	}
	control, err := s.readControl(ctx)
	if err != nil {
		return err
	}
	needed, err := s.neededWAL(control)
	if err != nil {
		return err
	}
	args := append([]string{"-pR", "--reflink=auto", "--target-directory", s.path(carriedWAL)}, needed...)
	if err := s.account.Remove(s.path(carriedWAL), walArchive); err != nil {
		return err
	}
	if err := s.account.Do(func() error { return os.Mkdir(s.path(carriedWAL), 0o700) }); err != nil {
		return err
	}
	_, err = s.account.Run(ctx, "cp", args...)
	return err
}

// neededWAL returns the paths of the entries of pg_wal that a stopped server still needs.
func (s *server) neededWAL(control controlData) (paths []string, err error) {
	entries, err := os.ReadDir(s.path(walDir))
	needsOlder := len(s.slots()) > 0 || len(s.unarchived()) > 0
	// Compare segments without their timeline. After a promotion, the previous timeline also has a segment with the
	// checkpoint's number.
	number := func(segment string) string { return segment[min(8, len(segment)):] }
	later := 0
	for _, entry := range entries {
		name := entry.Name()
		isSegment := segmentName.MatchString(name)
		if isSegment && name > control.segment {
			later++
		}
		// The final checkpoint may extend into the next segment. The ones after that are merely preallocated.
		obsolete := isSegment && control.clean && (later > 1 || number(name) < number(control.segment) && !needsOlder)
		if !obsolete && name != "lost+found" {
			paths = append(paths, filepath.Join(s.path(walDir), name))
		}
	}
	return paths, err
}

func (s *server) unpackWAL() error {
	if dbhost.Exists(s.path(walDir)) || !dbhost.Exists(s.path(carriedWAL)) {
		return nil
	}
	return s.account.Do(func() error {
		if err := os.Rename(s.path(carriedWAL), s.path(walDir)); err != nil {
			return err
		}
		return dbhost.Sync(s.partition.Directory)
	})
}
