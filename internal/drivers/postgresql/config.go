package postgresql

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// The configuration files. On a destination all of them are in the data directory.
const (
	mainFile  = "postgresql.conf"
	autoFile  = "postgresql.auto.conf"
	hbaFile   = "pg_hba.conf"
	identFile = "pg_ident.conf"
)

// marker ends each line that the driver adds to a configuration file.
const marker = "# set by naradctl-plane"

// inlinedMarker begins the comment that replaces an include directive.
const inlinedMarker = "# inlined by naradctl-plane:"

// settings are server parameters by lower-case name.
type settings map[string]string

// locationSettings are dropped on a destination, where their defaults point into the data directory. Debian's
// stats_temp_directory exists only where pg_ctlcluster has created it since the last boot.
var locationSettings = []string{"data_directory", "config_file", "hba_file", "ident_file", "external_pid_file",
	"stats_temp_directory"}

// recoverySettings may be left over from a time when the source was a standby or was restored.
var recoverySettings = []string{"primary_slot_name", "restore_command", "archive_cleanup_command",
	"recovery_end_command", "recovery_min_apply_delay", "promote_trigger_file", "recovery_target",
	"recovery_target_lsn", "recovery_target_name", "recovery_target_time", "recovery_target_xid",
	"recovery_target_timeline", "wal_receiver_create_temp_slot", "sync_replication_slots"}

// standbyLimits must be at least as high on a standby as on the running source.
var standbyLimits = []string{"max_connections", "max_prepared_transactions", "max_locks_per_transaction",
	"max_wal_senders", "max_worker_processes"}

var tlsFileSettings = []string{"ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file", "ssl_crl_dir",
	"ssl_dh_params_file"}

// pathSettings name files or directories, which may be relative to the data directory.
var pathSettings = append([]string{"log_directory", "krb_server_keyfile"}, tlsFileSettings...)

// relocatePath returns the value with which a setting means the same in another data directory: relative if it points
// into the data directory dir, and absolute otherwise.
func relocatePath(name, value, dir string) string {
	if relative, inside := strings.CutPrefix(value+"/", dir+"/"); inside {
		return filepath.Clean(relative)
	}
	if slices.Contains(pathSettings, name) && value != "" && !filepath.IsLocal(value) && !filepath.IsAbs(value) {
		return filepath.Join(dir, value)
	}
	return value
}

var assignment = regexp.MustCompile(`^\s*([\w.$]+)\s*=?\s*(?:'((?:[^'\\]|\\.|'')*)'|"([^"]*)"|([^\s#]*))`)

var (
	escaper   = strings.NewReplacer(`\`, `\\`, `'`, `\'`, "\n", `\n`, "\r", `\r`)
	unescaper = strings.NewReplacer(`\\`, `\`, `\'`, `'`, `''`, `'`, `\n`, "\n", `\r`, "\r")
)

// parseLine returns the name and value that a line of a configuration file assigns. The name is empty for a comment.
func parseLine(line string) (name, value string) {
	match := assignment.FindStringSubmatch(line)
	if match == nil {
		return "", ""
	}
	return strings.ToLower(match[1]), unescaper.Replace(match[2]) + match[3] + match[4]
}

// effective returns the last value of each setting in a configuration file.
func effective(text []byte) settings {
	out := settings{}
	for line := range strings.Lines(string(text)) {
		if name, value := parseLine(line); name != "" {
			out[name] = value
		}
	}
	return out
}

// commandLineOptions returns the settings that the arguments of a postmaster assign by name, and work_mem for -S.
func commandLineOptions(args []string) settings {
	const takeValues = "BCcDdfhkNprStW-"
	out := settings{}
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		flags, isFlag := strings.CutPrefix(args[i], "-")
		at := strings.IndexAny(flags, takeValues)
		if !isFlag || at < 0 {
			continue
		}
		value := flags[at+1:]
		if value == "" && i+1 < len(args) {
			i++
			value = args[i]
		}
		switch flags[at] {
		case 'S':
			out["work_mem"] = value
		case 'c', '-':
			if name, value, ok := strings.Cut(value, "="); ok && name != "" {
				out[strings.ToLower(strings.ReplaceAll(name, "-", "_"))] = value
			}
		}
	}
	return out
}

// quote returns a string literal for a configuration file or a connection string.
func quote(value string) string { return "'" + escaper.Replace(value) + "'" }

// override comments out the assignments of the dropped and the given settings, and appends the given ones. Repeating
// it does not grow the file.
func override(text []byte, drop []string, values settings) []byte {
	var out []byte
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSuffix(line, "\n")
		name, _ := parseLine(line)
		if _, replaced := values[name]; replaced || slices.Contains(drop, name) {
			if strings.HasSuffix(line, marker) {
				continue
			}
			line = "#" + line
		}
		out = fmt.Appendln(out, line)
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		out = fmt.Appendf(out, "%s = %s %s\n", name, quote(values[name]), marker)
	}
	return out
}

// flatten reads a configuration file and replaces its include directives with the files that they name.
func flatten(account dbhost.Account, path string, depth int) ([]byte, error) {
	return flattenSome(account, path, depth, func(string) bool { return true })
}

// flattenSome is flatten for the files and directories that follow selects. It leaves out the others.
func flattenSome(account dbhost.Account, path string, depth int, follow func(string) bool) ([]byte, error) {
	const maxDepth = 10 // PostgreSQL's own limit
	if depth > maxDepth {
		return nil, fmt.Errorf("%s: includes are nested more than %d deep", path, maxDepth)
	}
	text, err := account.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var out []byte
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSuffix(line, "\n")
		name, target := parseLine(line)
		if name != "include" && name != "include_if_exists" && name != "include_dir" {
			out = fmt.Appendln(out, line)
			continue
		}
		out = fmt.Appendln(out, inlinedMarker, line)
		if target = resolve(filepath.Dir(path), target); !follow(target) {
			continue
		}
		files, err := includedFiles(name, target)
		if err != nil {
			return nil, err
		}
		for _, file := range slices.DeleteFunc(files, func(file string) bool { return !follow(file) }) {
			included, err := flattenSome(account, file, depth+1, follow)
			if err != nil {
				return nil, err
			}
			if out = append(out, included...); len(out) > driver.MaxSpecBytes {
				return nil, fmt.Errorf("%s and its includes exceed %d bytes", path, driver.MaxSpecBytes)
			}
		}
	}
	return out, nil
}

func includedFiles(directive, target string) ([]string, error) {
	if directive == "include_if_exists" && !dbhost.Exists(target) {
		return nil, nil
	}
	if directive != "include_dir" {
		return []string{target}, nil
	}
	entries, err := os.ReadDir(target)
	var files []string
	for _, entry := range entries {
		if name := entry.Name(); strings.HasSuffix(name, ".conf") && name[0] != '.' && !entry.IsDir() {
			files = append(files, filepath.Join(target, name))
		}
	}
	return files, err
}

func resolve(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// splitList splits a comma-separated setting.
func splitList(value string) []string {
	var out []string
	for item := range strings.SplitSeq(value, ",") {
		if item = strings.Trim(strings.TrimSpace(item), `"`); item != "" {
			out = append(out, item)
		}
	}
	return out
}
