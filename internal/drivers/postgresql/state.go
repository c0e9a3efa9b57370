package postgresql

import (
	"context"
	"errors"
	"fmt"
	"maps"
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
	Bin       string   `json:"bin"`
	// Login is the role as which the driver connects.
	Login string `json:"login"`
	// Settings are the running server's values of observedSettings.
	Settings settings `json:"settings"`
	// Options come from the command line or the environment.
	Options settings `json:"options,omitempty"`
	// Files are the configuration files with their includes inlined.
	Files map[string][]byte `json:"files"`
}

var observedSettings = slices.Concat(locationSettings, standbyLimits, tlsFileSettings, []string{
	"listen_addresses", "port", "unix_socket_directories", "ssl", "logging_collector", "log_directory",
	"shared_preload_libraries", "session_preload_libraries", "dynamic_library_path", "shared_buffers", "block_size",
	"wal_level", "archive_mode", "fsync", "synchronous_standby_names", "server_version_num", "data_directory_mode",
})

func (s *state) number(setting string) int {
	n, _ := strconv.Atoi(s.Settings[setting]) // a missing value counts as zero
	return n
}

// discover updates the state, in memory, from the running server.
func (s *server) discover(ctx context.Context) error {
	// The default of max_stack_depth is reported as coming from the environment.
	rows, _ := s.conn.Query(ctx, `
		select lower(name), setting, is_option
		from pg_settings,
			lateral (select source in ('command line', 'environment variable') and name <> 'max_stack_depth') o(is_option)
		where is_option or name = any($1)`, observedSettings)
	observed, options := settings{}, settings{}
	var name, value string
	var isOption bool
	_, err := pgx.ForEachRow(rows, []any{&name, &value, &isOption}, func() error {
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
	s.Settings, s.Options, s.Login = observed, options, s.conn.Config().User
	if !s.atHome() {
		s.Dir, s.Addresses = s.partition.Directory, s.host.Addresses(ctx)
	}
	s.Bin, err = s.process.BinDir()
	return errors.Join(err, s.readConfig())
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
	return nil
}

// record saves the state that discover finds, so that the server can be restarted here or from a copy of its files.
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

// relocate adapts state from another node or directory, in memory. Afterwards "postgres -D DIR" needs no options.
func (s *server) relocate(ctx context.Context) {
	pinned := settings{}
	maps.Copy(pinned, s.Options)
	pinned["port"] = s.Settings["port"]
	pinned["listen_addresses"] = strings.Join(s.host.Rebind(splitList(s.Settings["listen_addresses"]), s.Addresses),
		",")
	for name, value := range s.Settings {
		if relative, inside := strings.CutPrefix(value+"/", s.Dir+"/"); inside {
			pinned[name] = filepath.Clean(relative)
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
	s.Settings = maps.Clone(s.Settings)
	maps.Copy(s.Settings, pinned)
	s.Settings["config_file"] = s.path(mainFile)
	s.Settings["hba_file"] = s.path(hbaFile)
	s.Settings["ident_file"] = s.path(identFile)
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
