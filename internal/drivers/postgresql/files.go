package postgresql

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// maxBackupPath is the longest path that fits the tar format of a base backup.
const maxBackupPath = 99

var (
	// scratchDirs are empty in a base backup by design.
	scratchDirs = []string{"pg_dynshmem", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat_tmp",
		"pg_subtrans"}
	// scratchName matches what no move copies, at any depth.
	scratchName = regexp.MustCompile(`^(pgsql_tmp|pg_internal\.init|\.s\.PGSQL\.|\.tmp-|postmaster\.(pid|opts)$)`)
	// labelNames are left out of a base backup at any depth, although they mean something only at the top.
	labelNames = []string{"backup_label", "backup_manifest", "tablespace_map"}

	// serverEntry matches the entries of a data directory that PostgreSQL or the driver maintain.
	serverEntry = regexp.MustCompile(`^(base|global|PG_VERSION|pg_(commit_ts|logical|multixact|stat|tblspc|twophase|` +
		`wal|xact)|(backup_label|backup_manifest|tablespace_map|current_logfiles|autoprewarm\.blocks|naradctl-plane|` +
		`postgresql\.auto\.conf)(\..*)?)$`)
	// uncomparedName matches logs, and configuration files, which move through the spec, with their rotated and saved
	// copies.
	uncomparedName = regexp.MustCompile(`(?i)(\.conf|\.log|^logfile)([.~-].*)?$`)
)

// skippedFiles looks at any depth for an entry that a base backup would leave out or fail on. It returns the reason
// for a file move, or "".
func (s *server) skippedFiles(ctx context.Context) (reason string, err error) {
	err = s.walk(ctx, func(path string, entry fs.DirEntry) error {
		full := s.path(path)
		_, isConfig := s.Files[path]
		switch kind := entry.Type(); {
		case path == walDir || isConfig && kind&fs.ModeSymlink != 0:
			return skipEntry(entry)
		case kind&fs.ModeSymlink != 0:
			reason = "a base backup would skip the symbolic link " + full
		case kind&fs.ModeSocket != 0 || slices.Contains(scratchDirs, path):
			return skipEntry(entry)
		case !kind.IsRegular() && !kind.IsDir():
			reason = "a base backup would skip the special file " + full
		case path != entry.Name() && slices.Contains(labelNames, entry.Name()):
			reason = "a base backup would skip " + full + " because of its name"
		case len(path) > maxBackupPath:
			reason = fmt.Sprintf("a base backup fails on %s, whose path in the data directory is over %d bytes",
				full, maxBackupPath)
		case !readable(full, kind.IsDir()):
			reason = fmt.Sprintf("a base backup cannot read %s (to fix that: %s)",
				full, cmdline.New("chown", s.account.Name, full))
		default:
			return nil
		}
		return fs.SkipAll
	})
	return strings.ToValidUTF8(reason, "?"), err
}

// readable reports whether the effective user, which must be the server's, can read path. A missing path counts as
// readable, because the server may just have removed the file.
func readable(path string, isDir bool) bool {
	mode := uint32(unix.R_OK)
	if isDir {
		mode |= unix.X_OK
	}
	err := unix.Faccessat(unix.AT_FDCWD, path, mode, unix.AT_EACCESS)
	return err == nil || dbhost.Absent(err)
}

func skipEntry(entry fs.DirEntry) error {
	if entry.IsDir() {
		return fs.SkipDir
	}
	return nil
}

// walk visits the entries of the running server's directory as its user, with relative paths. It leaves out temporary
// files and whatever disappears meanwhile.
func (s *server) walk(ctx context.Context, visit func(path string, entry fs.DirEntry) error) error {
	root := s.partition.Directory
	return s.account.Do(func() error {
		return filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case dbhost.Absent(err):
				return nil
			case err != nil || path == root:
				return err
			case ctx.Err() != nil:
				return ctx.Err()
			case scratchName.MatchString(entry.Name()):
				return skipEntry(entry)
			}
			return visit(strings.TrimPrefix(path, root+"/"), entry)
		})
	})
}

// userFile is a file that the user keeps in the data directory, such as a certificate or a script. The base backup
// copies it, but replication does not carry later changes.
type userFile struct {
	path    string
	changed int64 // ctime in nanoseconds
}

// userFiles lists the user's files, the most recently changed first.
func (s *server) userFiles(ctx context.Context) (files []userFile, err error) {
	output, _ := os.Stat(fmt.Sprintf("/proc/%d/fd/2", s.process.PID)) // nil matches no file
	var transient []string
	for _, name := range []string{"log_directory", "stats_temp_directory", "external_pid_file"} {
		transient = append(transient, resolve(s.partition.Directory, s.Settings[name]))
	}
	logsHere := s.Settings["logging_collector"] == "on" && transient[0] == s.partition.Directory
	logPrefix, _, _ := strings.Cut(s.Settings["log_filename"], "%")
	err = s.walk(ctx, func(path string, entry fs.DirEntry) error {
		if serverEntry.MatchString(path) || slices.Contains(scratchDirs, path) ||
			slices.Contains(transient, s.path(path)) || logsHere && strings.HasPrefix(path, logPrefix) {
			return skipEntry(entry)
		}
		var stat unix.Stat_t
		info, err := entry.Info()
		if err == nil && info.Mode().IsRegular() && !uncomparedName.MatchString(entry.Name()) &&
			!os.SameFile(info, output) && utf8.ValidString(path) && unix.Lstat(s.path(path), &stat) == nil {
			files = append(files, userFile{path, stat.Ctim.Nano()})
		}
		return nil
	})
	slices.SortStableFunc(files, func(a, b userFile) int { return cmp.Compare(b.changed, a.changed) })
	return files, err
}

// fingerprintUserFiles returns the fingerprints of the most recently changed user files, by path.
func (s *server) fingerprintUserFiles(ctx context.Context) (map[string]string, error) {
	const maxFiles = 1000
	files, err := s.userFiles(ctx)
	if err != nil {
		return nil, err
	}
	var latest userFile
	if len(files) > 0 {
		latest = files[0]
	}
	s.memory.offered.Store(&latest)
	fingerprints := map[string]string{}
	for _, file := range files[:min(len(files), maxFiles)] {
		if fingerprint := s.fingerprint(file.path); fingerprint != "" {
			fingerprints[file.path] = fingerprint
		}
	}
	return fingerprints, nil
}

// checkUserFiles fails if a user file has changed since the snapshot with which the standby was compared.
func (s *server) checkUserFiles(ctx context.Context) error {
	files, err := s.userFiles(ctx)
	if offered := s.memory.offered.Load(); offered != nil && len(files) > 0 && files[0].changed > offered.changed {
		return fmt.Errorf("%s has changed since the standby was compared with its source", s.path(files[0].path))
	}
	return err
}

// fingerprint returns the digest of a small file in the data directory, the size of a large one, or "" if there is no
// such file.
func (s *server) fingerprint(path string) string {
	const maxHashed = 1 << 20
	info, err := os.Lstat(s.path(path))
	if err != nil || !filepath.IsLocal(path) || !info.Mode().IsRegular() {
		return ""
	}
	if info.Size() > maxHashed {
		return fmt.Sprint(info.Size(), " bytes")
	}
	digest, _ := s.digest(s.path(path))
	return digest
}
