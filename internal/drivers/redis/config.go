package redis

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Files that the driver generates in the data directory.
const (
	configFile = "naradctl-plane.conf"
	// aclFile replaced the operator's aclfile in moves by earlier releases. Only those servers still use it.
	aclFile = "naradctl-plane.acl"
)

// settings are values as CONFIG GET returns them.
type settings map[string]string

// with returns a copy of s in which overrides take precedence.
func (s settings) with(overrides settings) settings {
	out := settings{}
	maps.Copy(out, s)
	maps.Copy(out, overrides)
	return out
}

func (s settings) number(name string) uint64 {
	n, _ := strconv.ParseUint(s[name], 10, 64) // a missing value counts as zero
	return n
}

// phase is the durable role of a data directory.
type phase string

const (
	serving phase = ""
	// stopping is recorded once the driver has stopped a server, and lasts until the next Open. Earlier releases
	// recorded it before the stop.
	stopping phase = "stopping"
	// paused is recorded before a freeze. The files may lack writes until the phase is stopping.
	paused  phase = "paused"
	syncing phase = "syncing"
	proven  phase = "proven"
)

// state is everything needed to run an equivalent server, here or on another node.
type state struct {
	Phase phase `json:"phase,omitempty"`
	// Proof is the replication ID and offset that a proven standby holds.
	Proof string `json:"proof,omitempty"`
	// Dir and Addresses identify the location for which the settings are meant.
	Dir       string   `json:"dir"`
	Addresses []string `json:"addresses"`
	// Advertised is the dbhost.Host.Advertised of that location.
	Advertised string `json:"advertised,omitempty"`
	Bin        string `json:"bin,omitempty"`
	// Config is the operator's configuration file from which the server was last started at that location.
	Config string `json:"config,omitempty"`
	// Version is the product and release series, such as "redis 7.0".
	Version string `json:"version,omitempty"`
	// Umask is that of the process, in octal. It decides who can read the files that the server writes.
	Umask string `json:"umask,omitempty"`
	// Settings are the current values, including temporary changes for a move. Undo holds the values to restore
	// afterwards.
	Settings settings `json:"settings"`
	Undo     settings `json:"undo,omitempty"`
	// Applied holds the temporary values that the driver set on a running server, to tell them from the operator's.
	Applied settings `json:"applied,omitempty"`
	// ConfigTime is the configuration file's modification time when the temporary values were applied, in Unix
	// nanoseconds.
	ConfigTime int64 `json:"config_time,omitempty"`
	// Freeze is set in the phase paused.
	Freeze *freeze `json:"freeze,omitempty"`
	// LostWrites is set if the frozen process exited before its files were complete. It lasts until the next move.
	LostWrites bool `json:"lost_writes,omitempty"`
	// Tally summarizes the final contents of the frozen process, for the audit. The value lasts until the next freeze.
	Tally *tally `json:"tally,omitempty"`
	// KeptAs is the partition of a copy that has outlived its move. It lasts until the copy is served.
	KeptAs string `json:"kept_as,omitempty"`
	// ReplicaOf is the host and port of the primary, if the operator has made the server a replica.
	ReplicaOf string `json:"replica_of,omitempty"`
	// Users are the lines of ACL LIST.
	Users []string `json:"users,omitempty"`
	// Directives are the loadmodule and rename-command lines, which CONFIG GET does not show.
	Directives []string `json:"directives,omitempty"`
	// TempDump marks a snapshot that was written only to restart a server without persistence.
	TempDump bool `json:"temp_dump,omitempty"`
	// Unit is set if the server runs in its package's unit on every host.
	Unit *dbhost.Unit `json:"unit,omitempty"`
	// Agreed holds the latest value of each of fileSelectors that both the server and its unit's configuration had. If
	// the two differ now, it shows which one has changed.
	Agreed settings `json:"agreed,omitempty"`

	// fenced is the path of the files while the agent has moved them away from Dir.
	fenced string
}

func (s *state) isStandby() bool { return s.Phase == syncing || s.Phase == proven }

// resolve returns the current path of a file. A relative name is inside the data directory.
func (s *state) resolve(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(cmp.Or(s.fenced, s.Dir), name)
}

func (s *state) aofDir() string {
	return s.resolve(cmp.Or(s.Settings["appenddirname"], "appendonlydir"))
}

func (s *state) aofName() string { return cmp.Or(s.Settings["appendfilename"], "appendonly.aof") }

func (s *state) manifest() string { return filepath.Join(s.aofDir(), s.aofName()+".manifest") }

func (s *state) dump() string { return s.resolve(cmp.Or(s.Settings["dbfilename"], "dump.rdb")) }

// path resolves a file name in a setting. An empty name stays empty.
func (s *state) path(setting string) string {
	if s.Settings[setting] == "" {
		return ""
	}
	return s.resolve(s.Settings[setting])
}

// portable drops the settings that belong to one process or host, and aliases.
func portable(all settings) settings {
	local := []string{"dir", "daemonize", "supervised", "pidfile", "replicaof", "bind-source-addr",
		"primaryauth", "primaryuser", "lua-time-limit"}
	out := all.with(nil)
	maps.DeleteFunc(out, func(name, _ string) bool {
		return slices.Contains(local, name) || strings.Contains(name, "slave") || strings.Contains(name, "ziplist")
	})
	return out
}

// lists are the settings whose words are separate arguments in a configuration file.
var lists = []string{"bind", "save", "client-output-buffer-limit", "oom-score-adj-values", "rdma-bind",
	"latency-tracking-info-percentiles", "shutdown-on-sigint", "shutdown-on-sigterm"}

// emptiable are the settings for which an empty value is not the default.
var emptiable = []string{"bind", "save", "latency-tracking-info-percentiles"}

// render returns a configuration file. That of a standby has no replicaof, so no restart can resynchronize its data.
func (s *state) render(values settings) []byte {
	lines := []string{"# Generated by naradctl-plane. Edits are overwritten: use CONFIG SET and ACL SETUSER instead."}
	lines = append(lines, "dir "+quote(s.Dir))
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value := values[name]
		switch {
		case value == "" && !slices.Contains(emptiable, name):
		case value != "" && slices.Contains(lists, name):
			lines = append(lines, directive(name, strings.Fields(value)...))
		default:
			lines = append(lines, directive(name, value))
		}
	}
	if s.ReplicaOf != "" {
		lines = append(lines, directive("replicaof", strings.Fields(s.ReplicaOf)...))
	}
	lines = append(lines, s.Directives...)
	if values["aclfile"] == "" {
		for _, user := range s.Users {
			lines = append(lines, directive("user", aclRules(user)...))
		}
	}
	return []byte(strings.Join(lines, "\n") + "\n")
}

func directive(name string, args ...string) string {
	for _, arg := range args {
		name += " " + quote(arg)
	}
	return name
}

// quote makes any bytes one argument of a directive.
func quote(value string) string {
	var b strings.Builder
	for _, c := range []byte(value) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			fmt.Fprintf(&b, `\x%02x`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return `"` + b.String() + `"`
}
