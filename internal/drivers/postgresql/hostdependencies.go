package postgresql

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// hostDependencies lists a server's host dependencies other than libraries and locales. Dependencies missing on the
// source are omitted, because an existing defect should not block a move.
type hostDependencies struct {
	// Extensions are the installed ones, each as "NAME--VERSION".
	Extensions []string `json:"extensions,omitempty"`
	// Dictionaries are the digests of the text search files in use, by file name.
	Dictionaries map[string]string `json:"dictionaries,omitempty"`
	// Programs are those that shell commands run, each with the name of its setting.
	Programs map[string]string `json:"programs,omitempty"`
	// Paths are the files and directories that settings name, each with the name of its setting.
	Paths map[string]string `json:"paths,omitempty"`
	// Files are compared with the destination's.
	Files dbhost.HostFiles `json:"files,omitempty"`
}

var (
	preloadSettings = []string{"shared_preload_libraries", "session_preload_libraries", "local_preload_libraries",
		"archive_library", "oauth_validator_libraries"}
	commandSettings = []string{"archive_command", "restore_command", "ssl_passphrase_command"}

	commandWord = regexp.MustCompile(`(?:^|[;&|(])\s*(?:\w+=\S*\s+)*([\w./+-]+)`)
	variable    = regexp.MustCompile(`\$\{?(\w+)`)
	optionValue = regexp.MustCompile(`=\s*'?([\w.-]+)`)
	gssRule     = regexp.MustCompile(`(?m)^[^#\n]*(\sgss\b|hostgssenc)`)
)

// inspectSettings adds to out the host dependencies of the configuration, of role and database settings, and of
// replication slots.
func (s *server) inspectSettings(ctx context.Context, out *spec) error {
	assignments, err := column(ctx, s.conn, `select distinct unnest(setconfig) from pg_db_role_setting`)
	if err != nil {
		return err
	}
	s.addConfiguredNeeds(out, assignments)
	plugins, err := column(ctx, s.conn,
		`select plugin::text from pg_replication_slots where plugin is not null and not temporary`)
	out.Libraries = append(out.Libraries, plugins...)
	return err
}

// addConfiguredNeeds adds to out the configuration's host dependencies, such as libraries, locales and programs.
// assignments holds further settings to examine, as NAME=VALUE.
func (s *server) addConfiguredNeeds(out *spec, assignments []string) {
	config := s.configured()
	for _, name := range preloadSettings {
		assignments = append(assignments, name+"="+config[name], name+"="+s.Settings[name])
	}
	for _, assignment := range assignments {
		name, value, _ := strings.Cut(assignment, "=")
		if name = strings.ToLower(name); strings.HasPrefix(name, "lc_") && value != "" {
			out.Locales = append(out.Locales, value)
		}
		if !slices.Contains(preloadSettings, name) {
			continue
		}
		for _, library := range splitList(value) {
			if name == "local_preload_libraries" && !strings.Contains(library, "/") {
				library = "$libdir/plugins/" + library
			}
			out.Libraries = append(out.Libraries, library)
		}
	}

	out.Needs.Files = s.hostFiles()
	out.Needs.Programs, out.Needs.Paths = map[string]string{}, map[string]string{}
	for _, name := range commandSettings {
		if name != "ssl_passphrase_command" && s.Settings["archive_mode"] == "off" {
			continue
		}
		for _, match := range commandWord.FindAllStringSubmatch(config[name], -1) {
			if program := match[1]; !s.moves(program) && hasProgram(program) {
				out.Needs.Programs[program] = name
			}
		}
	}
	paths := settings{}
	if gssRule.Match(s.Files[hbaFile]) {
		paths["krb_server_keyfile"] = strings.TrimPrefix(s.Settings["krb_server_keyfile"], "FILE:")
	}
	if setting, dir := localArchive(config); dir != "" && s.Settings["archive_mode"] != "off" {
		paths[setting] = dir
	}
	for name, path := range paths {
		if filepath.IsAbs(path) && !s.moves(path) && s.account.CanRead(path) {
			out.Needs.Paths[path] = name
		}
	}
}

// localArchive returns the server's archive directory, and the setting that names the directory. Both results are empty
// if the configuration does not reveal a directory.
func localArchive(config settings) (setting, dir string) {
	if config["archive_library"] == "basic_archive" {
		return archiveDirSetting, config[archiveDirSetting]
	}
	if file := archivedFile(config); file != "" {
		return "archive_command", filepath.Dir(file)
	}
	return "", ""
}

const archiveDirSetting = "basic_archive.archive_directory"

// moves reports whether a path is in the data directory. A bare name is not a path.
func (s *server) moves(path string) bool {
	return strings.Contains(path, "/") && strings.HasPrefix(resolve(s.Dir, path), s.Dir+"/")
}

func hasProgram(name string) bool {
	_, err := exec.LookPath(name) // servers inherit the agent's PATH
	return err == nil
}

// environmentNotes names the variables that the server's commands take from its environment, which does not move.
func (s *server) environmentNotes() (notes []string) {
	config, environment := s.configured(), processStrings(s.process, "environ")
	for _, setting := range commandSettings {
		var names []string
		for _, match := range variable.FindAllStringSubmatch(config[setting], -1) {
			name := match[1]
			isSet := slices.ContainsFunc(environment, func(v string) bool { return strings.HasPrefix(v, name+"=") })
			if isSet && !slices.Contains([]string{"PATH", "HOME", "USER", "PWD"}, name) {
				names = append(names, "$"+name)
			}
		}
		if names != nil {
			notes = append(notes, fmt.Sprintf("%s uses %s from the server's environment, which does not move: "+
				"put the value into the command", setting, strings.Join(slices.Compact(names), ", ")))
		}
	}
	return notes
}

// addSharedFiles records the extensions, and the files that the options of text search dictionaries name.
func (s *server) addSharedFiles(
	ctx context.Context, out *hostDependencies, extensions, dictionaryOptions []string,
) error {
	var share string
	if err := s.conn.QueryRow(ctx, `select setting from pg_config where name = 'SHAREDIR'`).Scan(&share); err != nil {
		return err
	}
	for _, extension := range slices.Compact(slices.Sorted(slices.Values(extensions))) {
		if hasExtension(share, extension) {
			out.Extensions = append(out.Extensions, extension)
		}
	}
	out.Dictionaries = map[string]string{}
	for _, options := range slices.Compact(slices.Sorted(slices.Values(dictionaryOptions))) {
		for _, match := range optionValue.FindAllStringSubmatch(options, -1) {
			for _, suffix := range []string{".dict", ".affix", ".stop", ".syn", ".ths", ".rules"} {
				name := match[1] + suffix
				if digest, err := s.digest(filepath.Join(share, "tsearch_data", name)); err == nil {
					out.Dictionaries[name] = digest
				}
			}
		}
	}
	return nil
}

// hasExtension reports whether an installation has an install or update script that names the extension's version.
// extension has the form "NAME--VERSION".
func hasExtension(share, extension string) bool {
	name, version, _ := strings.Cut(extension, "--")
	entries, _ := os.ReadDir(filepath.Join(share, "extension")) // without the directory it has none
	return dbhost.Exists(filepath.Join(share, "extension", name+".control")) &&
		slices.ContainsFunc(entries, func(entry os.DirEntry) bool {
			parts := strings.Split(strings.TrimSuffix(entry.Name(), ".sql"), "--")
			return parts[0] == name && slices.Contains(parts[1:], version)
		})
}

// digest hashes a file as the server's user.
func (s *server) digest(path string) (digest string, err error) {
	err = s.account.Do(func() error {
		f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		hash := sha256.New()
		_, err = io.Copy(hash, f)
		digest = fmt.Sprintf("%x", hash.Sum(nil)[:12])
		return err
	})
	return digest, err
}

// checkNeeds returns an error for each of the source's host dependencies that this host does not meet.
func (s *server) checkNeeds(ctx context.Context, source spec) []error {
	problems := slices.Concat(s.checkPaths(), s.checkLibraries(ctx, source.Libraries),
		s.checkSharedFiles(ctx, source.Needs), s.checkConfig(ctx, source.Locales))
	for _, program := range slices.Sorted(maps.Keys(source.Needs.Programs)) {
		if !hasProgram(program) {
			problems = append(problems, fmt.Errorf("program %s (%s) is missing: install it on this host",
				program, source.Needs.Programs[program]))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(source.Needs.Paths)) {
		switch setting := source.Needs.Paths[path]; {
		case !s.account.CanRead(path):
			problems = append(problems, fmt.Errorf("user %s cannot read %s (%s): provide it on this host",
				s.account.Name, path, setting))
		case (setting == "archive_command" || setting == archiveDirSetting) && !s.account.CanWrite(path):
			problems = append(problems, fmt.Errorf("user %s cannot write to %s (%s): %s",
				s.account.Name, path, setting, cmdline.New("chown", s.account.Name, path)))
		}
	}
	return problems
}

func (s *server) checkSharedFiles(ctx context.Context, source hostDependencies) (problems []error) {
	if len(source.Extensions)+len(source.Dictionaries) == 0 {
		return nil
	}
	share, err := s.installedDir(ctx, "--sharedir", "postgres.bki", "../share", "../share/postgresql", "../share/pgsql")
	if err != nil {
		return []error{err}
	}
	for _, extension := range source.Extensions {
		if name, version, _ := strings.Cut(extension, "--"); !hasExtension(share, extension) {
			problems = append(problems, fmt.Errorf("version %s of extension %s is missing: install or upgrade its "+
				"package", version, name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(source.Dictionaries)) {
		path := filepath.Join(share, "tsearch_data", filepath.Base(name))
		if digest, err := s.digest(path); err != nil || digest != source.Dictionaries[name] {
			state := "differs"
			if errors.Is(err, os.ErrNotExist) {
				state = "is missing"
			}
			problems = append(problems, fmt.Errorf("text search file %s %s: copy it from the source's host",
				path, state))
		}
	}
	return problems
}

// installedDir returns the directory that an option of pg_config prints. Some distributions ship pg_config only with
// the development files, so it also looks for a known file in the usual places relative to the programs.
func (s *server) installedDir(ctx context.Context, option, known string, usual ...string) (string, error) {
	dir, err := s.run(ctx, "pg_config", option)
	if err == nil {
		return dir, nil
	}
	for _, dir := range usual {
		if dbhost.Exists(filepath.Join(s.Bin, dir, known)) {
			return filepath.Join(s.Bin, dir), nil
		}
	}
	return "", fmt.Errorf("cannot locate PostgreSQL's files: install pg_config: %w", err)
}
