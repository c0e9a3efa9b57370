package dbhost

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// Protection lists the settings of a server's systemd unit, such as sandboxing, that a new transient unit would lack.
// It holds no values, which may be secret.
type Protection struct {
	Unit       string   `json:"unit"`
	Directives []string `json:"directives"`
}

// lifecycleDirective matches the directives that control how a server starts and stops. The drivers replace these
// directives, so their loss needs no warning.
var lifecycleDirective = regexp.MustCompile(`^(Type|NotifyAccess|PIDFile|User|Group|UMask|WorkingDirectory|` +
	`Exec(Start|Stop|Reload|Condition)|Timeout\w*|Kill\w+|Syslog\w+|Standard\w+|RuntimeDirectory\w*|Restart\w+)$`)

// ProtectionOf reads the unit of the running server p. It returns the zero value if nothing would be lost, or if the
// unit is unknown.
func (s Server) ProtectionOf(ctx context.Context, p Process) Protection {
	var files []string
	unit := OwnUnit(ctx, p)
	if unit != "" {
		files = []string{hostcmd.UnitProperty(ctx, unit, "FragmentPath")}
		for path := range strings.FieldsSeq(hostcmd.UnitProperty(ctx, unit, "DropInPaths")) {
			if filepath.Base(filepath.Dir(path)) != "service.d" { // the host applies those to every unit
				files = append(files, path)
			}
		}
	} else if groups, _ := os.ReadFile(p.path("cgroup")); strings.Contains(string(groups), "/"+s.unit()+"\n") {
		unit, files = s.unit(), s.dropIns(hostcmd.UnitDir)
	}
	if names := s.missingDirectives(readDirectives(files)); names != nil {
		return Protection{Unit: unit, Directives: names}
	}
	return Protection{}
}

// missingDirectives returns the names of the directives that have an effect, and that a transient unit lacks.
func (s Server) missingDirectives(directives map[string]string) (names []string) {
	applied := append([]string{"LimitNOFILE=65535", "OOMPolicy=continue"}, s.Directives...)
	for _, name := range slices.Sorted(maps.Keys(directives)) {
		value := directives[name]
		// An empty value resets a directive, except that it empties the set of capabilities.
		off := slices.Contains([]string{"no", "false", "off"}, value) || value == "" && name != "CapabilityBoundingSet"
		if !off && !lifecycleDirective.MatchString(name) && !slices.Contains(applied, name+"="+value) {
			names = append(names, name)
		}
	}
	return names
}

// DropInDir returns the directory whose drop-ins apply to the partition's transient unit, wherever its data is.
func (s Server) DropInDir() string {
	unit := s.unit()
	return filepath.Join(hostcmd.UnitDir, unit[:strings.LastIndex(unit, "-")]+"-.service.d")
}

// dropIns returns the files below root that apply to the server's transient unit by a prefix of its name.
func (s Server) dropIns(root string) (files []string) {
	unit := s.unit()
	for end := len(unitPrefix); end < len(unit); end++ {
		if unit[end-1] == '-' {
			found, _ := filepath.Glob(filepath.Join(root, unit[:end]+".service.d", "*.conf")) // the pattern is valid
			files = append(files, found...)
		}
	}
	return files
}

// readDirectives returns the last value of each directive in the [Service] sections of the readable files.
func readDirectives(files []string) map[string]string {
	directives := map[string]string{}
	for _, path := range files {
		text, _ := os.ReadFile(path)
		parseDirectives(string(text), directives)
	}
	return directives
}

var directiveLine = regexp.MustCompile(`^([A-Z][A-Za-z0-9]*)\s*=\s*(.*)$`)

func parseDirectives(text string, directives map[string]string) {
	var inService, continued bool
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			continue
		}
		switch match := directiveLine.FindStringSubmatch(line); {
		case continued:
		case strings.HasPrefix(line, "["):
			inService = line == "[Service]"
		case inService && match != nil:
			directives[match[1]] = match[2]
		}
		continued = strings.HasSuffix(line, `\`)
	}
}

// ProtectionNotes warns of the systemd settings that the server loses when started on this host outside its package's
// unit.
func (h Host) ProtectionNotes(s Server, source Protection) []string {
	var dropIns []string
	if h.Systemd {
		dropIns = s.dropIns(hostcmd.UnitDir)
	}
	return source.lostWith(readDirectives(dropIns), s.DropInDir())
}

func (p Protection) lostWith(local map[string]string, dropInDir string) (notes []string) {
	lost := slices.DeleteFunc(slices.Clone(p.Directives), func(name string) bool {
		_, set := local[name]
		return set || name == "Restart"
	})
	if len(lost) > 0 {
		notes = append(notes, fmt.Sprintf("%sthe server loses these limits, sandbox options and other settings of %s: "+
			"%s; add those that you need, with the new host's paths, to a drop-in in %s there",
			listen.WarningPrefix, p.Unit, strings.Join(lost, ", "), dropInDir))
	}
	if slices.Contains(p.Directives, "Restart") {
		notes = append(notes, "after a crash, the agent restarts the server instead of systemd, so it stays down "+
			"while the agent is stopped")
	}
	return notes
}

// selinuxMode holds 1 while SELinux enforces its policy.
const selinuxMode = "/sys/fs/selinux/enforce"

// SELinuxNotes warns if this host's policy may keep a server out of its data directory.
func SELinuxNotes(dir string) []string { return selinuxNotes(selinuxMode, dir) }

func selinuxNotes(modeFile, dir string) []string {
	if mode, _ := os.ReadFile(modeFile); strings.TrimSpace(string(mode)) != "1" {
		return nil
	}
	return []string{fmt.Sprintf("%sthe new host enforces SELinux, with which moves are untested: its policy may "+
		"confine the server to labeled directories, and the agent labels neither %s nor %s; label them with "+
		"semanage fcontext followed by restorecon -R, and move a test server first",
		listen.WarningPrefix, dir, filepath.Dir(RunDir(dir)))}
}
