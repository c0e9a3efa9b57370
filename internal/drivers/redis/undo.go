package redis

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

const bufferLimits = "client-output-buffer-limit"

// original returns the settings without the changes made for a move. A value that the operator has set since stays.
func (s *state) original() settings {
	out := s.Settings.with(nil)
	for name, before := range s.Undo {
		applied, known := s.Applied[name]
		switch {
		case !known || out[name] == applied:
			out[name] = before
		case name == bufferLimits:
			if ours := replicaLimit(applied); replicaLimit(out[name]) == ours {
				out[name] = strings.Replace(out[name], ours, replicaLimit(before), 1)
			}
		}
	}
	return out
}

// replicaLimit returns the replicas' class of bufferLimits, such as "slave 268435456 67108864 60".
func replicaLimit(limits string) string {
	for class := range slices.Chunk(strings.Fields(limits), 4) {
		if class[0] == "slave" || class[0] == "replica" {
			return strings.Join(class, " ")
		}
	}
	return ""
}

// parseLimit splits the result of replicaLimit. Zero means unlimited.
func parseLimit(limit string) (class string, hard, soft uint64) {
	_, _ = fmt.Sscan(limit, &class, &hard, &soft) // the server prints plain numbers
	return class, hard, soft
}

// journal records the operator's values of the settings that are about to be changed.
func (s *state) journal(changes settings) {
	before := s.original()
	s.Undo = s.Undo.with(nil)
	for name, value := range changes {
		if before[name] != value {
			s.Undo[name] = before[name]
		}
	}
}

// change applies temporary settings, after durably recording how to undo them. No temporary setting may endanger data,
// because the operator's CONFIG REWRITE would make the setting permanent.
func (s *server) change(ctx context.Context, changes settings) error {
	s.journal(changes)
	if len(s.Applied) == 0 {
		s.ConfigTime = modified(s.configPath)
	}
	s.Applied = s.Applied.with(nil)
	for name, value := range changes {
		if _, changed := s.Undo[name]; changed {
			s.Applied[name] = value
		}
	}
	if err := s.save(); err != nil {
		return err
	}
	return s.client.set(ctx, changes)
}

func modified(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.ModTime().UnixNano()
}

// maintain records the server's configuration and, unless a move needs them, undoes temporary settings. It never
// waits for a snapshot or a rewrite; a later call continues.
func (s *server) maintain(ctx context.Context) error {
	info, err := s.record(ctx)
	if err != nil {
		return err
	}
	if len(s.Undo) > 0 && !s.memory.replicating && time.Now().After(s.memory.holdUntil) {
		if err := s.undo(ctx, info); err != nil {
			return fmt.Errorf("restore the settings changed for a move: %w", err)
		}
	}
	return s.refreshConfig()
}

func (s *server) usesGeneratedConfig() bool { return s.configPath == filepath.Join(s.Dir, configFile) }

// refreshConfig updates the configuration file that a restart would read: the file of a kept unit, or the generated
// file if the server uses that. Any other file is left unchanged.
func (s *server) refreshConfig() error {
	if s.Unit != nil {
		return s.guardConfig()
	}
	if !s.usesGeneratedConfig() {
		return nil
	}
	return s.writeConfig(s.Settings)
}

func (s *server) undo(ctx context.Context, info settings) (err error) {
	original, changes := s.original(), settings{}
	for name := range s.Undo {
		if name != "appendonly" && original[name] != s.Settings[name] {
			changes[name] = original[name]
		}
	}
	if err := s.client.set(ctx, changes); err != nil {
		return err
	}
	s.Settings = s.Settings.with(changes)
	// The server may refuse, for example if its file has become read-only. These settings are harmless.
	if err := s.unpersist(ctx, s.Applied); err != nil && !refused(err, "ERR") {
		return err
	}
	done := true
	switch s.Undo["appendonly"] {
	case "yes":
		done, err = aofComplete(info), s.client.set(ctx, settings{"appendonly": "yes"})
	case "no":
		done, err = s.dropAOF(ctx, info)
	}
	if err != nil {
		return err
	}
	s.Undo, s.Applied, s.ConfigTime = settings{"appendonly": s.Undo["appendonly"]}, nil, 0
	if done {
		s.Undo = nil
	}
	return s.save()
}

// unpersist rewrites the operator's configuration file if a CONFIG REWRITE has put temporary settings into it.
func (s *server) unpersist(ctx context.Context, temporary settings) error {
	if s.configPath == "" || s.usesGeneratedConfig() || modified(s.configPath) == s.ConfigTime {
		return nil
	}
	text, _ := s.account.ReadFile(s.configPath) // the server cannot have rewritten a file that it cannot read
	for name, value := range temporary {
		if name == bufferLimits {
			_, limit, _ := strings.Cut(replicaLimit(value), " ")
			value = "replica " + limit
		}
		if strings.Contains("\n"+string(text), "\n"+name+" "+value+"\n") {
			return s.client.run(ctx, "config", "rewrite")
		}
	}
	return nil
}

// dropAOF removes a temporary append-only file, once a snapshot taken after the move has replaced it. A promoted
// standby has one, and so has a source whose move an earlier release began. done is false while that snapshot is
// pending.
func (s *server) dropAOF(ctx context.Context, info settings) (done bool, err error) {
	// Without save points, a snapshot that is present would still be loaded by the next start.
	if m := s.memory; info["aof_enabled"] == "1" && (s.Settings["save"] != "" || dbhost.Exists(s.dump())) {
		if info["rdb_bgsave_in_progress"] == "1" || info["aof_rewrite_in_progress"] == "1" {
			return false, nil
		}
		if m.savesBefore == "" || m.savesBefore == info["rdb_saves"] || info["rdb_last_bgsave_status"] != "ok" {
			m.savesBefore = info["rdb_saves"]
			err := s.client.run(ctx, "bgsave", "schedule")
			if err != nil && strings.Contains(err.Error(), "already in progress") {
				return false, nil // a save point has started one since INFO, which serves as well
			}
			return false, err
		}
	}
	s.Settings["appendonly"] = "no"
	// A restart by systemd must stop loading the append-only file before the server stops writing it.
	if err := errors.Join(s.save(), s.refreshConfig()); err != nil {
		return false, err
	}
	if err := s.client.set(ctx, settings{"appendonly": "no"}); err != nil {
		return false, err
	}
	// With "appendonly yes" in its configuration file and no such file, the server would start empty.
	if err := s.unpersist(ctx, settings{"appendonly": "yes"}); err != nil {
		return false, err
	}
	return true, s.account.Do(func() error {
		entries, _ := os.ReadDir(s.aofDir()) // it may never have been created
		for _, entry := range entries {
			if strings.HasPrefix(entry.Name(), s.aofName()+".") {
				err = errors.Join(err, destroy.RemoveAll(filepath.Join(s.aofDir(), entry.Name()), moveAOF))
			}
		}
		_ = destroy.Remove(s.aofDir(), moveAOF) // it stays if it holds other files
		return err
	})
}

// AwaitConfigured returns once the server has the operator's settings and its configuration file is current. The agent
// calls AwaitConfigured before releasing the server.
func (d *Driver) AwaitConfigured(ctx context.Context, p driver.Partition) error {
	m := d.lock(p)
	defer m.mu.Unlock()
	s, err := d.load(p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	if err := s.connect(ctx); err != nil {
		if len(s.Undo) == 0 {
			return nil
		}
		return fmt.Errorf("the server still has the temporary settings of a move, and must be running for the agent "+
			"to undo them: %w", err)
	}
	m.replicating, m.holdUntil = false, time.Time{}
	for {
		if err := s.maintain(ctx); err != nil || len(s.Undo) == 0 {
			return err
		}
		info, err := s.client.await(ctx, "Redis to write its files after the move", func(info settings) (bool, error) {
			return info["rdb_bgsave_in_progress"] == "0" && info["aof_rewrite_in_progress"] == "0" &&
				info["aof_rewrite_scheduled"] == "0", nil
		})
		if err != nil {
			return err
		}
		if info["rdb_last_bgsave_status"] != "ok" || aofError(info) != nil {
			return fmt.Errorf("the server cannot write its files: check free space in %s, and Redis's log", s.Dir)
		}
	}
}
