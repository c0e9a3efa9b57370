package postgresql

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// phase is the durable role of a data directory.
type phase string

const (
	serving phase = ""
	syncing phase = "syncing"
	proven  phase = "proven"
)

// state is everything needed to run an equivalent server, here or on another node.
type state struct {
	Phase phase `json:"phase,omitempty"`
	// Proof is the history and position that a proven standby holds.
	Proof string `json:"proof,omitempty"`
	// Dir and Addresses identify the location for which the configuration is meant.
	Dir       string   `json:"dir"`
	Addresses []string `json:"addresses"`
	// Advertised is the dbhost.Host.Advertised of that location.
	Advertised string `json:"advertised,omitempty"`
	Bin        string `json:"bin"`
	// Login is the role as which the driver connects.
	Login string `json:"login"`
	// Settings are the running server's values of observedSettings.
	Settings settings `json:"settings"`
	// Options come from the command line or the environment.
	Options settings `json:"options,omitempty"`
	// Files are the configuration files with their includes inlined.
	Files map[string][]byte `json:"files"`
	// Pending are the running values of the settings that the files change at the next restart.
	Pending settings `json:"pending,omitempty"`
	// Protocol is the protocol of the source's driver. It is zero for the first release.
	Protocol int `json:"protocol,omitempty"`
	// Relocated means that the configuration was moved into the data directory, which outdates any other.
	Relocated bool `json:"relocated,omitempty"`
	// KeptAs is the partition of a copy that has outlived its move. It lasts until the copy is served.
	KeptAs string `json:"kept_as,omitempty"`
	// Timelines are the archive's history files of the timelines that a standby's promotion must skip.
	Timelines map[string][]byte `json:"timelines,omitempty"`
	// Collation is set from a move to other libraries until its checks and the operator's steps are done.
	Collation collationChange `json:"collation,omitzero"`
	// Unit is set if the server runs in Debian's unit on every host.
	Unit *dbhost.Unit `json:"unit,omitempty"`
}

// protocol is the version of the exchange between two drivers. Since version 2 a standby takes over archiving.
const protocol = 2

// configured returns the settings in the recorded files and options.
func (s *state) configured() settings {
	out := effective(slices.Concat(s.Files[mainFile], []byte("\n"), s.Files[autoFile]))
	maps.Copy(out, s.Options)
	return out
}

// processStrings returns the command line or the environment of a process.
func processStrings(p dbhost.Process, file string) []string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.PID, file)) // a process that has exited has neither
	return strings.Split(strings.TrimSuffix(string(text), "\x00"), "\x00")
}

var observedSettings = slices.Concat(locationSettings, standbyLimits, pathSettings, []string{
	"listen_addresses", "port", "unix_socket_directories", "ssl", "logging_collector", "log_filename",
	"shared_preload_libraries", "session_preload_libraries", "dynamic_library_path", "shared_buffers", "block_size",
	"wal_level", "archive_mode", "fsync", "synchronous_standby_names", "server_version_num", "data_directory_mode",
	"wal_segment_size", "wal_keep_size",
})

func (s *state) number(setting string) int {
	n, _ := strconv.Atoi(s.Settings[setting]) // a missing value counts as zero
	return n
}

// discover updates the state, in memory, from the running server.
func (s *server) discover(ctx context.Context) error {
	// The default of max_stack_depth is reported as coming from the environment.
	rows, _ := s.conn.Query(ctx, `
		select lower(name), setting, is_option, pending_restart
		from pg_settings,
			lateral (select source in ('command line', 'environment variable') and name <> 'max_stack_depth') o(is_option)
		where is_option or pending_restart or name = any($1)`, observedSettings)
	observed, options, pending := settings{}, settings{}, settings{}
	var name, value string
	var isOption, isPending bool
	_, err := pgx.ForEachRow(rows, []any{&name, &value, &isOption, &isPending}, func() error {
		if isPending && !isOption {
			pending[name] = value
		}
		if list := splitList(value); name == "unix_socket_directories" && slices.Contains(list, s.runDir()) {
			value, isOption = s.Options[name], s.Options[name] != ""
			observed[name] = strings.Join(list[1:], ",")
		} else {
			observed[name] = value
		}
		if isOption {
			options[name] = value
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the server's settings: %w", err)
	}
	// The session hides custom options, and options overridden for the session, the role or the database. Take such
	// options from the command line.
	for name, value := range commandLineOptions(processStrings(s.process, "cmdline")[1:]) {
		if _, shown := observed[name]; !shown || options[name] == "" && !slices.Contains(locationSettings, name) {
			options[name] = value
		}
	}
	s.Settings, s.Options, s.Pending = observed, options, pending
	s.Login, s.Protocol, s.Advertised = s.conn.Config().User, protocol, s.host.Advertised
	if !s.atHome() {
		s.Dir, s.Addresses = s.partition.Directory, s.host.Addresses(ctx)
	}
	s.Bin, err = s.process.BinDir()
	return errors.Join(err, s.readConfig())
}

var errOutdatedConfig = errors.New("the server was started with its configuration from before a move")

// checkConfigFile returns errOutdatedConfig if a moved server was started with a postgresql.conf other than the copy in
// its data directory. Debian's unit does that on a host to which the server has returned.
func (s *server) checkConfigFile(ctx context.Context) error {
	if !s.Relocated || s.Phase != serving || s.Settings["config_file"] != s.path(mainFile) {
		return nil
	}
	var path string
	if err := s.conn.QueryRow(ctx, "show config_file").Scan(&path); err != nil {
		return fmt.Errorf("read the server's settings: %w", err)
	}
	own, ownErr := os.Stat(s.path(mainFile))
	used, err := os.Stat(path)
	if ownErr == nil && err == nil && !os.SameFile(own, used) {
		return fmt.Errorf("%w (%s): disable the unit that starts it", errOutdatedConfig, path)
	}
	return nil
}

// restartIfOutdated restarts a server that runs with an outdated configuration.
func (s *server) restartIfOutdated(ctx context.Context) error {
	if err := s.checkConfigFile(ctx); !errors.Is(err, errOutdatedConfig) {
		return err
	}
	if err := s.shutDown(ctx); err != nil {
		return err
	}
	if err := s.start(ctx); err != nil {
		return err
	}
	return s.awaitConnection(ctx)
}

func (s *server) readConfig() error {
	paths := map[string]string{mainFile: s.Settings["config_file"], autoFile: s.path(autoFile),
		hbaFile: s.Settings["hba_file"], identFile: s.Settings["ident_file"]}
	s.Files = map[string][]byte{}
	for name, path := range paths {
		if (name == autoFile || name == identFile) && !dbhost.Exists(path) {
			continue
		}
		text, err := flatten(s.account, path, 0)
		if err != nil {
			return fmt.Errorf("read the server's configuration: %w", err)
		}
		s.Files[name] = text
	}
	s.Unit = s.readUnit(s.host.KeptUnit(s.partition.Directory))
	return nil
}

// record discovers and saves the server's state, which is needed to restart the server here or from a copy.
func (s *server) record(ctx context.Context) error {
	if err := s.discover(ctx); err != nil {
		return err
	}
	if s.memory.recorded != s.process {
		if err := s.host.RememberUnit(ctx, s.Dir, s.process); err != nil {
			return err
		}
		s.memory.recorded = s.process
	}
	return s.save()
}

func (s *server) save() error { return s.account.SaveState(s.partition.Directory, s.state) }

// atHome reports whether the state was recorded for this directory on this node.
func (s *server) atHome() bool {
	return s.Dir == s.partition.Directory && slices.Contains(s.Addresses, s.host.Address)
}

// relocate adapts state from another node or directory, in memory. Afterwards "postgres -D DIR" needs no options,
// unless the server keeps its unit.
func (s *server) relocate(ctx context.Context) {
	if s.Unit != nil && s.Dir == s.partition.Directory {
		s.relocateInUnit(ctx)
		return
	}
	s.Unit = nil
	pinned := settings{}
	maps.Copy(pinned, s.Options)
	pinned["port"] = s.Settings["port"]
	rebind := func(list string) string {
		mapped, _ := s.host.Rebind(ctx, splitList(list), s.Addresses, s.Advertised) // see checkAddresses
		return strings.Join(mapped, ",")
	}
	listening := rebind(s.Settings["listen_addresses"])
	pinned["listen_addresses"] = listening
	_, editedAddresses := s.Pending["listen_addresses"]
	if next, set := s.configured()["listen_addresses"]; editedAddresses && set {
		pinned["listen_addresses"] = rebind(next)
	}
	for name, value := range s.Settings {
		if moved := relocatePath(name, value, s.Dir); moved != value {
			pinned[name] = moved
		}
	}
	for _, name := range locationSettings {
		delete(pinned, name)
	}
	s.Files = map[string][]byte{
		mainFile: override(s.Files[mainFile], locationSettings, pinned),
		autoFile: override(s.Files[autoFile], slices.AppendSeq(slices.Clone(locationSettings), maps.Keys(pinned)),
			nil),
		hbaFile:   s.Files[hbaFile],
		identFile: s.Files[identFile],
	}
	s.Settings, s.Pending = maps.Clone(s.Settings), maps.Clone(s.Pending)
	maps.DeleteFunc(s.Pending, func(name, _ string) bool {
		_, isPinned := pinned[name]
		return isPinned || slices.Contains(locationSettings, name) || slices.Contains(recoverySettings, name)
	})
	maps.Copy(s.Settings, pinned)
	if s.Settings["listen_addresses"] = listening; listening != pinned["listen_addresses"] {
		s.Pending["listen_addresses"] = listening // the edit still awaits a restart
	}
	s.Settings["config_file"] = s.path(mainFile)
	s.Settings["hba_file"] = s.path(hbaFile)
	s.Settings["ident_file"] = s.path(identFile)
	s.Relocated, s.Advertised = true, s.host.Advertised
	s.Options, s.Dir, s.Addresses = nil, s.partition.Directory, s.host.Addresses(ctx)
}

// writeConfig writes configuration files into a directory, concurrently because clients may be waiting.
func (s *server) writeConfig(dir string, files map[string][]byte) error {
	var writes errgroup.Group
	for name, text := range files {
		writes.Go(func() error { return s.account.WriteFile(filepath.Join(dir, filepath.Base(name)), text) })
	}
	return writes.Wait()
}
