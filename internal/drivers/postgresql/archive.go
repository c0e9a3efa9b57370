package postgresql

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// A shutdown waits for the archiver, and an archive command that is interrupted can leave a fragment that blocks the
// archive permanently. So the driver never interrupts one. It holds the archiver between two files while clients are
// still served, and the new owner archives what is left, including the segment that the shutdown completes.
//
// The hold is a SIGTERM, after which an archiver starts no further command. SIGUSR2 makes it exit, and the postmaster
// starts a new one. If the agent dies during a hold, the archiver exits automatically within two minutes.

const (
	// holdTime is how long the archiver stays suspended for a freeze that does not come.
	holdTime = 15 * time.Second
	// holdWait is how long a freeze waits for a running archive command before it fails, with the server untouched.
	holdWait = 400 * time.Millisecond
	// backlogWait bounds one PrepareCutover's wait for the archiver. It is below the agent's timeout for that call.
	backlogWait = 4 * time.Minute

	// A standby retains the last retainedSegments WAL segments, to be archived after the promotion. The other constants
	// limit the source's archive backlog, and leave a margin for the WAL written before the promotion.
	retainedSegments = 32
	finalBacklog     = 24
	cutoverBacklog   = 12
	preparedBacklog  = 4

	// checkInterval is how often a probe looks at the archiver and the subscriptions.
	checkInterval = 3 * time.Second
)

// archiveMemory holds the last known state of a server's archiver. It is used without the instance's lock.
type archiveMemory struct {
	hold atomic.Pointer[archiverHold]
	// drained means that every file that predates the current standby has been archived.
	drained atomic.Bool
	checked atomic.Pointer[checkResult]
}

type archiverHold struct {
	process dbhost.Process
	until   time.Time
}

type checkResult struct {
	at      time.Time
	failure error
}

// resume ends the hold, if there is one.
func (a *archiveMemory) resume() error {
	if hold := a.hold.Swap(nil); hold != nil {
		return hold.process.Signal(syscall.SIGUSR2)
	}
	return nil
}

// archiveStatus is the state of a server's WAL archiving.
type archiveStatus struct {
	enabled bool
	// configured means that there is an archive command or library.
	configured bool
	// waiting counts the files that are ready for the archive, and first is the oldest.
	waiting int
	first   string
	// stalled is how long files have been waiting without any being archived.
	stalled time.Duration
	// failed means that the latest attempt failed. PostgreSQL does not count a command that is missing or was killed:
	// the archiver exits instead, and is restarted after ten seconds.
	failed bool
	// running means that the archiver exists, and busy that it is working on a file.
	running, busy bool
}

func (s *server) readArchiveStatus(ctx context.Context) (a archiveStatus, err error) {
	if s.Settings["archive_mode"] == "off" {
		return a, nil
	}
	var seconds float64
	err = s.conn.QueryRow(ctx, `
		select current_setting('archive_mode') <> 'off' and not pg_is_in_recovery(),
			concat(current_setting('archive_command'), current_setting('archive_library', true)) <> '',
			waiting, coalesce(first, ''),
			extract(epoch from now() - greatest(since, last_archived_time, pg_postmaster_start_time()))::float8,
			coalesce(last_failed_time > coalesce(last_archived_time, '-infinity'), false),
			pid is not null, pid is not null and wait_event is distinct from 'ArchiverMain'
		from pg_stat_archiver,
			(select count(*), min(replace(name, '.ready', '')), min(modification)
				from pg_ls_archive_statusdir() where name like '%.ready') ready(waiting, first, since)
			left join pg_stat_activity on backend_type = 'archiver'`).
		Scan(&a.enabled, &a.configured, &a.waiting, &a.first, &seconds, &a.failed, &a.running, &a.busy)
	if err != nil {
		return a, fmt.Errorf("read the state of WAL archiving: %w", err)
	}
	if a.waiting > 0 {
		a.stalled = time.Duration(seconds * float64(time.Second))
	}
	return a, nil
}

// How long archiving may stall before it counts as failing, depending on the evidence.
const (
	failedGrace  = 3 * time.Second
	exitedGrace  = 12 * time.Second
	stalledGrace = time.Minute + holdTime
)

// hung reports whether an archive command has not returned for a long time.
func (a archiveStatus) hung() bool { return a.busy && !a.failed && a.stalled > stalledGrace }

// failure returns why WAL does not reach the archive, or nil.
func (a archiveStatus) failure() error {
	var cause string
	switch {
	case !a.enabled || a.waiting == 0:
		return nil
	case !a.configured:
		cause = "archive_mode is on, but archive_command is empty"
	case a.failed && a.stalled > failedGrace:
		cause = "archiving " + a.first + " fails"
	case !a.running && a.stalled > exitedGrace:
		cause = "the archiver exits at " + a.first + ", as it does if archive_command names a missing program"
	case a.stalled > stalledGrace:
		cause = "archiving " + a.first + " does not finish"
	default:
		return nil
	}
	return fmt.Errorf("%s (WAL files waiting: %d)", cause, a.waiting)
}

// watchArchiver ends an expired hold and updates the result of ArchiveFailure. The caller holds the instance's lock.
func (s *server) watchArchiver(ctx context.Context) error {
	memory := &s.memory.archive
	if hold := memory.hold.Load(); hold != nil && time.Now().After(hold.until) {
		if err := memory.resume(); err != nil {
			return err
		}
	}
	if last := memory.checked.Load(); last != nil && time.Since(last.at) < checkInterval {
		return nil
	}
	status, err := s.readArchiveStatus(ctx)
	if err == nil {
		memory.checked.Store(&checkResult{time.Now(), status.failure()})
	}
	return err
}

// ArchiveFailure returns why the server in dir could not archive its WAL at a recent probe, or nil. It does no I/O.
func (d *Driver) ArchiveFailure(dir string) error {
	if last := d.instances.Get(dir).archive.checked.Load(); last != nil {
		return last.failure
	}
	return nil
}

// holdArchiver returns once no archive command is running and none will start. The hold remains after an error, so
// that a later attempt finds the archiver idle.
func (s *server) holdArchiver(ctx context.Context, limit time.Duration) error {
	if s.Settings["archive_mode"] == "off" {
		return nil
	}
	var suspended dbhost.Process
	var firstSignal time.Time // the limit counts from then, because finding the process is slow on a busy host
	return dbhost.Poll(ctx, "the archiver to finish its current file", func() (bool, error) {
		var pid int
		var idle bool
		err := s.conn.QueryRow(ctx, `select pid, coalesce(wait_event = 'ArchiverMain', false)
			from pg_stat_activity where backend_type = 'archiver'`).Scan(&pid, &idle)
		if errors.Is(err, pgx.ErrNoRows) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
		// Only an archiver that is idle after the signal is certain to start nothing.
		if pid != suspended.PID {
			if _, s.children, err = Program.Find(s.partition.Directory); err != nil {
				return false, err
			}
			suspended, idle = s.child(pid), false
			if err := suspended.Signal(syscall.SIGTERM); err != nil {
				return false, err
			}
			if firstSignal.IsZero() {
				firstSignal = time.Now()
			}
		}
		s.memory.archive.hold.Store(&archiverHold{suspended, time.Now().Add(holdTime)})
		if !idle && suspended.PID == pid && time.Since(firstSignal) > limit {
			return false, errors.New("an archive command is still running, and the server is not stopped until it " +
				"has finished")
		}
		return idle, nil
	})
}

var archiveTarget = regexp.MustCompile(`([^\s"'>=]+)/%f`)

// enclosedArchive returns the reason for a file move if the server archives into its own data directory, or "".
func (s *server) enclosedArchive() string {
	if s.Settings["archive_mode"] == "off" {
		return ""
	}
	for _, match := range archiveTarget.FindAllStringSubmatch(archiveCommand(s.configured()), -1) {
		dir := resolve(s.Dir, strings.NewReplacer("$PGDATA", s.Dir, "${PGDATA}", s.Dir).Replace(match[1]))
		if s.moves(dir) && dir != s.path(walDir) && dbhost.Exists(dir) {
			return fmt.Sprintf("replication does not carry the WAL archive in %s", dir)
		}
	}
	return ""
}

// awaitArchiver waits until the standby has every file that the source has not archived.
func (s *server) awaitArchiver(ctx context.Context) error {
	if s.Settings["archive_mode"] == "off" {
		return nil
	}
	memory := &s.memory.archive
	var older []string
	if !memory.drained.Load() {
		older = s.unarchived()
	}
	start := time.Now()
	return dbhost.Poll(ctx, "the archiver to catch up", func() (bool, error) {
		older = slices.DeleteFunc(older, func(path string) bool { return !dbhost.Exists(s.path(path)) })
		if len(older) == 0 && len(s.unarchived()) <= preparedBacklog {
			memory.drained.Store(true)
			return true, nil
		}
		if err := memory.resume(); err != nil {
			return false, err
		}
		status, err := s.readArchiveStatus(ctx)
		switch {
		case err != nil:
			return false, err
		case status.failure() != nil:
			return false, status.failure()
		case time.Since(start) > backlogWait:
			return false, fmt.Errorf("the archiver is still %d files behind, and the freeze waits for it: "+
				"speed up archive_command, or move at a quieter time", status.waiting)
		case !status.running:
			return false, s.connect(ctx) // a connection wakes the postmaster, which then restarts the archiver
		}
		return false, nil
	})
}

// handOverArchiving prepares a shutdown that does not wait for the archiver.
func (s *server) handOverArchiving(ctx context.Context) error {
	if s.Settings["archive_mode"] == "off" {
		return nil
	}
	if err := s.holdArchiver(ctx, holdWait); err != nil {
		return err
	}
	if n := len(s.unarchived()); n > cutoverBacklog || n > 0 && !s.memory.archive.drained.Load() {
		return errors.Join(fmt.Errorf("the archiver has fallen %d files behind", n), s.memory.archive.resume())
	}
	return nil
}

// leftToArchive returns the files that the stopped source has not archived, or the reason why the standby cannot take
// them over. Segments have no content, because replication has carried them. handedOver means that the standby is to
// take over archiving.
func (s *server) leftToArchive(handedOver bool) (files map[string][]byte, fallback string) {
	const gap = "some WAL has not been archived, so the archive would have a gap"
	waiting := s.unarchived()
	if s.Settings["archive_mode"] == "off" || len(waiting) == 0 {
		return nil, ""
	}
	if !handedOver || len(waiting) > finalBacklog {
		return nil, gap
	}
	files = map[string][]byte{}
	for _, path := range waiting {
		name := strings.TrimSuffix(filepath.Base(path), ".ready")
		if segmentName.MatchString(name) {
			files[name] = nil
			continue
		}
		// Replication does not carry the history file of a base backup.
		text, err := s.account.ReadFile(s.path(walDir + "/" + name))
		if err != nil || !strings.HasSuffix(name, ".backup") {
			return nil, gap
		}
		files[name] = text
	}
	return files, ""
}

// takeOverArchiving marks files as ready on a standby, whose archiver starts with its promotion. It marks the other
// segments before the source's end as done: the last one of a base backup has no status, and would be archived again.
func (s *server) takeOverArchiving(files map[string][]byte, end uint64) error {
	if s.Settings["archive_mode"] == "off" {
		return nil
	}
	for _, path := range s.glob(walDir + "/" + strings.Repeat("[0-9A-F]", 24)) {
		name := filepath.Base(path)
		status := s.path(archiveDir + "/" + name)
		if _, left := files[name]; left || dbhost.Exists(status+".done") || !endsBefore(s.path(path), end) {
			continue
		}
		if err := s.account.WriteFile(status+".done", nil); err != nil {
			return err
		}
	}
	for name, text := range files {
		name = filepath.Base(name)
		path, status := s.path(walDir+"/"+name), s.path(archiveDir+"/"+name)
		if text != nil {
			if err := s.account.WriteFile(path, text); err != nil {
				return err
			}
		}
		if !dbhost.Exists(path) {
			return fmt.Errorf("the standby lacks %s, which the source has not archived", name)
		}
		// Writing the second file also makes the removal durable.
		if err := s.account.Remove(status+".done", standbyStatusFile); err != nil {
			return err
		}
		if err := s.account.WriteFile(status+".ready", nil); err != nil {
			return err
		}
	}
	return nil
}

// endsBefore reports whether a segment file covers only WAL before a position.
func endsBefore(path string, position uint64) bool {
	info, err := os.Lstat(path)
	if err != nil {
		return false
	}
	size := uint64(info.Size())
	start, ok := segmentStart(filepath.Base(path), size)
	return ok && start+size < position
}
