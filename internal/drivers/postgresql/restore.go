package postgresql

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// A backup of a managed server contains the driver's state file. During a restore, the operator or the backup tool
// usually edits the configuration files. The files on disk therefore take precedence over the copies in the state file.

const recoverySignal = "recovery.signal"

var recoveryTargets = []string{"recovery_target", "recovery_target_lsn", "recovery_target_name",
	"recovery_target_time", "recovery_target_xid"}

// applyEdits updates state from another node or directory, in memory, with the edits of its configuration files.
func (s *server) applyEdits() error {
	recorded := s.fileSettings()
	paths := map[string]string{mainFile: s.Settings["config_file"], autoFile: filepath.Join(s.Dir, autoFile),
		hbaFile: s.Settings["hba_file"], identFile: s.Settings["ident_file"]}
	s.Files = maps.Clone(s.Files)
	for name, path := range paths {
		relative, inside := strings.CutPrefix(path, s.Dir+"/")
		if !inside {
			continue
		}
		text, err := s.editedFile(s.path(relative), s.Files[name])
		if err != nil {
			return fmt.Errorf("%s was edited, but cannot be read completely: %w", s.path(relative), err)
		}
		if s.Files[name] = text; name == autoFile && !dbhost.Exists(s.path(autoFile)) {
			s.Files[name] = nil
		}
	}
	if !strings.HasPrefix(paths[mainFile], s.Dir+"/") && dbhost.Exists(s.path(recoverySignal)) {
		if err := s.applyStrayRecoverySettings(paths[mainFile]); err != nil {
			return err
		}
	}
	for name, value := range s.fileSettings() {
		if value == recorded[name] || slices.Contains(locationSettings, name) {
			continue
		}
		delete(s.Options, name)
		if _, observed := s.Settings[name]; observed && slices.Contains(placementSettings, name) {
			s.Settings[name] = value
		}
	}
	return nil
}

// placementSettings are the observed settings that relocate writes into the configuration.
var placementSettings = slices.Concat([]string{"port", "listen_addresses", "unix_socket_directories"}, pathSettings)

// fileSettings returns what the recorded files assign, apart from the driver's own lines.
func (s *state) fileSettings() settings {
	var text []byte
	for line := range strings.Lines(string(s.Files[mainFile]) + "\n" + string(s.Files[autoFile])) {
		if !strings.HasSuffix(strings.TrimSpace(line), marker) {
			text = append(text, line...)
		}
	}
	return effective(text)
}

// editedFile returns a configuration file in the data directory with its includes inlined, or the recorded text if the
// file is unchanged. Includes from elsewhere belong to the previous host, so only an edit makes it read them here.
func (s *server) editedFile(path string, recorded []byte) ([]byte, error) {
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return recorded, nil // a base backup leaves out symbolic links
	}
	dir, err := filepath.EvalSymlinks(s.partition.Directory)
	if err != nil {
		return nil, err
	}
	includes := false
	local, err := flattenSome(s.account, path, 0, func(target string) bool {
		includes = true
		real, err := filepath.EvalSymlinks(target)
		return err == nil && strings.HasPrefix(real, dir+"/")
	})
	switch {
	case err != nil || !includes:
		return local, err
	case containsLines(recorded, local):
		return recorded, nil
	}
	return flatten(s.account, path, 0)
}

// containsLines reports whether whole has all lines of part, in the same order.
func containsLines(whole, part []byte) bool {
	rest := slices.Collect(strings.Lines(string(whole)))
	for line := range strings.Lines(string(part)) {
		i := slices.Index(rest, line)
		if i < 0 {
			return false
		}
		rest = rest[i+1:]
	}
	return true
}

// applyStrayRecoverySettings handles the restore of a server whose postgresql.conf was outside the data directory, as
// Debian's is. Recovery settings in a new postgresql.conf in the data directory apply. The file at the old path may
// belong to another server on this host, so a recovery target there is refused.
func (s *server) applyStrayRecoverySettings(oldPath string) error {
	if dbhost.Exists(s.path(mainFile)) {
		text, err := flatten(s.account, s.path(mainFile), 0)
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(text)) {
			name, _ := parseLine(line)
			if slices.Contains(recoverySettings, name) || strings.HasPrefix(name, "recovery_target") {
				s.Files[mainFile] = slices.Concat(s.Files[mainFile], []byte(line))
			}
		}
	}
	text, _ := flatten(s.account, oldPath, 0) // usually this host has no such file
	stray, applied := effective(text), s.fileSettings()
	for _, name := range recoveryTargets {
		if stray[name] != "" && stray[name] != applied[name] {
			return fmt.Errorf("%s sets %s, but the restored server does not read that file: move the recovery "+
				"settings to %s", oldPath, name, s.path(autoFile))
		}
	}
	return nil
}

// checkRecoveryAction refuses a recovery that is meant to stop at its target. The check of a copy runs recovery in
// single-user mode, which cannot pause, and a partition must accept writes once it is open.
func (s *server) checkRecoveryAction(ctx context.Context, args []string) error {
	if !dbhost.Exists(s.path(recoverySignal)) {
		return nil
	}
	action, err := s.configuredValue(ctx, "recovery_target_action", args)
	if err != nil || action == "promote" {
		return err
	}
	for _, name := range recoveryTargets {
		target, err := s.configuredValue(ctx, name, args)
		if err != nil {
			return err
		}
		if target != "" {
			return fmt.Errorf("recovery would %s at %s: set recovery_target_action = 'promote' in %s, or start "+
				"the server by hand and complete the recovery first", action, name, autoFile)
		}
	}
	return nil
}
