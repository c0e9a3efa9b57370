package systemd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/listen"
)

// Root is the root directory of a host. Its methods read the links that "systemctl enable" creates. They start no
// process, so a health probe can afford them.
type Root string

// Local is this host.
const Local Root = "/"

var (
	plainName = regexp.MustCompile(`^\w[\w.@-]{0,200}\.(timer|service)$`)
	instance  = regexp.MustCompile(`@.+\.`)
)

// IsPlainName reports whether name is that of a timer or service, and is safe in a pattern and as an argument.
func IsPlainName(name string) bool { return plainName.MatchString(name) }

// Enabled returns the sorted names of the enabled timers and services that match a pattern.
func (r Root) Enabled(pattern string) []string { return r.wantedBy("*", pattern) }

func (r Root) wantedBy(unit, pattern string) (names []string) {
	for _, dir := range []string{"etc", "run"} {
		for _, kind := range []string{".wants", ".requires"} {
			// A malformed pattern matches nothing.
			links, _ := filepath.Glob(filepath.Join(string(r), dir, "systemd/system", unit+kind, pattern))
			for _, link := range links {
				if name := filepath.Base(link); IsPlainName(name) && !r.masked(name) {
					names = append(names, name)
				}
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (r Root) masked(unit string) bool {
	target, _ := os.Readlink(filepath.Join(string(r), "etc/systemd/system", unit)) // most units have no such link
	return target == os.DevNull
}

// Installed reports whether the host has the file of a unit, or its template.
func (r Root) Installed(unit string) bool {
	for _, dir := range []string{"etc", "run", "usr/local/lib", "usr/lib", "lib"} {
		for _, file := range []string{unit, instance.ReplaceAllString(unit, "@.")} {
			if _, err := os.Stat(filepath.Join(string(r), dir, "systemd/system", file)); err == nil {
				return true
			}
		}
	}
	return false
}

// Companions returns the enabled units that belong to a service's unit: the timers of the same instance, such as
// pg_dump@17-main.timer, and what is enabled to start with the unit, such as pg_receivewal@17-main.service.
func (r Root) Companions(unit string) []string {
	if !IsPlainName(unit) {
		return nil
	}
	names := r.wantedBy(unit, "*")
	if suffix := instance.FindString(unit); suffix != "" {
		names = append(names, r.Enabled("*"+suffix+"timer")...)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// Configured returns the services that an operator has written or enabled, or whose timers are enabled.
func (r Root) Configured() (names []string) {
	files, _ := filepath.Glob(filepath.Join(string(r), "etc/systemd/system/*.service")) // the pattern is valid
	for _, path := range append(files, r.Enabled("*")...) {
		name := strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)) + ".service"
		if IsPlainName(name) && !strings.HasSuffix(name, "@.service") && !isOurs(name) {
			names = append(names, name)
		}
	}
	return names
}

// NotEnabled returns the units that the host has neither enabled nor masked. It drops names that are not plain.
func (r Root) NotEnabled(units []string) []string {
	return slices.DeleteFunc(slices.Clone(units), func(unit string) bool {
		return !IsPlainName(unit) || r.masked(unit) || len(r.Enabled(unit)) > 0
	})
}

// Dormant is a database server that is stopped now, but starts at boot.
type Dormant struct {
	Unit, Dir string
	Ports     []int
}

// DormantServers lists this host's dormant servers. It may be nil.
type DormantServers func(context.Context) []Dormant

// Notes warns of the servers that would take the directory or a port of an arriving service at the next boot.
func (list DormantServers) Notes(ctx context.Context, s Service) (notes []string) {
	if list == nil {
		return nil
	}
	for _, other := range list(ctx) {
		var shared []string
		for _, port := range other.Ports {
			if port != 0 && slices.Contains(s.Ports, port) {
				shared = append(shared, fmt.Sprint("port ", port))
			}
		}
		if strings.HasPrefix(other.Dir+"/", s.Dir+"/") {
			shared = append(shared, other.Dir)
		}
		if len(shared) > 0 && !slices.Contains(s.Units, other.Unit) {
			notes = append(notes, fmt.Sprintf("%s%s is stopped on the new host, but starts at boot and also uses %s, "+
				"so one of the two would then fail: reconfigure that server, or keep it from starting",
				listen.WarningPrefix, other.Unit, strings.Join(shared, " and ")))
		}
	}
	return notes
}
