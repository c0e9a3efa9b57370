package postgresql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// A promotion takes the first timeline that has no history file. If a restore has already archived that timeline, the
// archive rejects the promoted server's files, or the restore's files are overwritten. PostgreSQL avoids the conflict
// with restore_command, but would run the command while clients wait. The driver therefore fetches the history files
// before the freeze, and puts them into pg_wal for the promotion. The files stay in pg_wal, because the user's standbys
// request every history file.

const (
	fetchTimeout = 10 * time.Second
	// fetchedHistory is the name under which PostgreSQL restores history files too. It removes a leftover.
	fetchedHistory = walDir + "/RECOVERYHISTORY"
	// maxTimelines stops a command that reports success for every name.
	maxTimelines = 1000
)

var (
	pushCommand = regexp.MustCompile(`^([^;&|<>]*\s)(archive-push|wal-push)(\s[^;&|<>]*)$`)
	archivePath = regexp.MustCompile(`(?:^|[\s>=])(?:"(/[^"$]*/%f[.\w]*)"|'(/[^']*/%f[.\w]*)'|(/[^\s"'$]*/%f[.\w]*))`)
)

// archiveCommand returns archive_command, or for basic_archive the path that it writes.
func archiveCommand(config settings) string {
	if config["archive_library"] == "basic_archive" {
		return cmdline.AlwaysQuote(config["basic_archive.archive_directory"] + "/%f")
	}
	return config["archive_command"]
}

// archivedFile returns the absolute path, with %f, that a server archives to on its own host, or "".
func archivedFile(config settings) string {
	archive := archiveCommand(config)
	matches := archivePath.FindAllStringSubmatch(archive, -1)
	if matches == nil || strings.Contains(archive, "ssh ") {
		return ""
	}
	// A command that writes a temporary file names the final one last.
	return strings.Join(matches[len(matches)-1][1:], "")
}

// fetchCommands returns the known ways to read the server's archive: restore_command, and a command derived from the
// way that pgBackRest, WAL-G or a copy to a directory archives. A primary never runs the first, so it may be outdated.
func fetchCommands(config settings) (commands []string) {
	if command := config["restore_command"]; command != "" {
		commands = append(commands, command)
	}
	switch push, path := pushCommand.FindStringSubmatch(archiveCommand(config)), archivedFile(config); {
	case push != nil:
		verb := map[string]string{"archive-push": "archive-get", "wal-push": "wal-fetch"}[push[2]]
		args := strings.NewReplacer(`"%p"`, "%f %p", `'%p'`, "%f %p", "%p", "%f %p").Replace(push[3])
		commands = append(commands, push[1]+verb+args)
	case strings.HasSuffix(path, "%f"):
		commands = append(commands, "cp "+cmdline.AlwaysQuote(path)+" %p")
	case path != "":
		// The file is compressed or encrypted. A promotion only needs to know that it exists.
		commands = append(commands, "test -f "+cmdline.AlwaysQuote(path)+" && echo '# in use in the archive' >%p")
	}
	return commands
}

// fetchTimelines returns the archive's history files of the timelines after the current one.
func (s *server) fetchTimelines(ctx context.Context, current uint32) (map[string][]byte, error) {
	commands := fetchCommands(s.configured())
	if s.Settings["archive_mode"] == "off" || commands == nil {
		return nil, nil
	}
	files := map[string][]byte{}
	for timeline := current + 1; len(files) < maxTimelines; timeline++ {
		name := fmt.Sprintf("%08X.history", timeline)
		text, found, err := s.findHistory(ctx, commands, name)
		if err != nil || !found {
			return files, err
		}
		files[name] = text
	}
	return nil, fmt.Errorf("restore_command finds over %d timelines: it must fail for a missing file", maxTimelines)
}

// findHistory tries each command. A file counts as absent if none finds it and at least one can read the archive.
func (s *server) findHistory(ctx context.Context, commands []string, name string) (text []byte, found bool, _ error) {
	var failure error
	answered := false
	for _, command := range commands {
		text, found, err := s.fetchHistory(ctx, command, name)
		if found {
			return text, true, err
		}
		failure, answered = cmp.Or(failure, err), answered || err == nil
	}
	if answered {
		return nil, false, nil
	}
	return nil, false, fmt.Errorf("this host cannot read the WAL archive, so the next free timeline is unknown: give "+
		"this host the source's access to the archive, or set a restore_command that works here (%w)", failure)
}

// fetchHistory runs a restore_command.
func (s *server) fetchHistory(ctx context.Context, command, name string) (text []byte, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	if err := s.account.Remove(s.path(fetchedHistory), fetchedFile); err != nil {
		return nil, false, err
	}
	defer s.account.Remove(s.path(fetchedHistory), fetchedFile)
	command = strings.NewReplacer("%%", "%", "%f", name, "%p", fetchedHistory, "%r", strings.Repeat("0", 24)).
		Replace(command)
	// pgBackRest refuses to run outside its pg1-path, which the operator may correct only after the move.
	const script = `cd -P "$1" && PGBACKREST_PG1_PATH=$PWD exec sh -c "$2"`
	_, err = s.account.Run(ctx, "sh", "-c", script, "sh", s.partition.Directory, command)
	if exit, exited := errors.AsType[*exec.ExitError](err); exited && meansAbsent(command, exit.ExitCode()) {
		return nil, false, nil
	}
	if err != nil || !dbhost.Exists(s.path(fetchedHistory)) {
		return nil, false, err
	}
	text, err = s.account.ReadFile(s.path(fetchedHistory))
	return text, true, err
}

// meansAbsent reports whether a restore_command's failure means that the archive lacks the file. PostgreSQL assumes so
// for every failure except a signal and the shell's own errors. pgBackRest has separate codes for its errors.
func meansAbsent(command string, exitCode int) bool {
	if strings.Contains(command, "archive-get") {
		return exitCode == 1
	}
	return exitCode > 0 && exitCode <= 125
}

// reserveTimelines makes the promotion skip the timelines that the archive has.
func (s *server) reserveTimelines() error {
	for name, text := range s.Timelines {
		name = filepath.Base(name)
		// Without its status file, the history file would be archived again.
		if err := s.account.WriteFile(s.path(archiveDir+"/"+name+".done"), nil); err != nil {
			return err
		}
		if err := s.account.WriteFile(s.path(walDir+"/"+name), text); err != nil {
			return err
		}
	}
	return nil
}

// hideTimelines undoes reserveTimelines before a standby restarts, because it would try to follow the newest one.
func (s *server) hideTimelines() error {
	if !dbhost.Exists(s.path(standbySignal)) {
		return nil
	}
	for name := range s.Timelines {
		if err := s.account.Remove(s.path(walDir+"/"+filepath.Base(name)), fetchedFile); err != nil {
			return err
		}
	}
	return nil
}
