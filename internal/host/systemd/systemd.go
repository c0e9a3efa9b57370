// Package systemd finds the other units on a host that use a service's unit, instance name, directory or ports, and
// describes the findings for the dry run of a move. The package changes nothing, and does not read cron jobs.
package systemd

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
)

// OnlyThisUnit is the option that keeps "systemctl stop" from also stopping the units that require the named one.
const OnlyThisUnit = "--job-mode=ignore-requirements"

// queryTimeout bounds a query, so that a dry run still reports its other results if systemd hangs.
const queryTimeout = 10 * time.Second

// Available reports whether systemd runs this host, and this process may control it.
func Available() bool {
	_, err := os.Lstat("/run/systemd/system")
	return err == nil && os.Geteuid() == 0
}

// Properties maps the names of a systemd unit's properties to their values.
type Properties map[string]string

// ParseProperties reads the output of "systemctl show". It joins the values of a repeated property with newlines.
func ParseProperties(text string) Properties {
	p := Properties{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		p[name] = strings.TrimPrefix(p[name]+"\n"+value, "\n")
	}
	return p
}

// unquote undoes the shell quoting that systemctl applies to a listed name with a backslash.
var unquote = strings.NewReplacer(`"`, "", `\\`, `\`)

// list returns the units in the named properties.
func (p Properties) list(names ...string) (units []string) {
	for _, name := range names {
		units = append(units, strings.Fields(unquote.Replace(p[name]))...)
	}
	return units
}

func (p Properties) running() bool {
	return p["ActiveState"] != "" && p["ActiveState"] != "inactive" && p["ActiveState"] != "failed"
}

// Units holds the properties of units by name.
type Units map[string]Properties

const properties = "Id,ActiveState,MainPID,RequiredBy,RequisiteOf,BoundBy,ConsistsOf,PartOf,PropagatesStopTo," +
	"WantedBy,UpheldBy,TriggeredBy,Before,Conflicts,ConflictedBy,Wants,Requires,StopWhenUnneeded," +
	"LoadState,ExecStart,Environment,WorkingDirectory"

// Load returns a service's own units, the units that are related to those, and the named others. It does not ask for
// all of the host's units, which takes seconds on a busy host.
func Load(ctx context.Context, own, others []string) (Units, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return load(own, others, func(names []string) (string, error) {
		return show(ctx, append([]string{"--property", properties, "--"}, names...)...)
	})
}

func load(own, others []string, query func(names []string) (string, error)) (Units, error) {
	units := Units{}
	var asked []string
	for next := slices.Concat(own, others); len(next) > 0; {
		text, err := query(slices.Compact(slices.Sorted(slices.Values(next))))
		if err != nil {
			return nil, err
		}
		maps.Copy(units, parseUnits(text))
		asked = append(asked, next...)
		next = slices.DeleteFunc(units.neighborhood(own), func(name string) bool {
			return slices.Contains(asked, name)
		})
	}
	return units, nil
}

// neighborhood returns the units that must be loaded to write the notes about a service's own units. Only the relations
// of units already in u are followed.
func (u Units) neighborhood(own []string) []string {
	group, helpers := slices.Concat(own, u.related(own, "PartOf")), u.unneededHelpers(own)
	return slices.Concat(group, u.related(group, stopPropagation...),
		u.related(group, "WantedBy", "UpheldBy", "TriggeredBy", "Before"),
		u.related(own, "Wants", "Requires", "Conflicts", "ConflictedBy"), u.related(helpers, "WantedBy"),
		u.reachedByStop(slices.Concat(u.related(own, "BoundBy"), helpers, u.conflicting(own)), own))
}

func parseUnits(text string) Units {
	units := Units{}
	for block := range strings.SplitSeq(text, "\n\n") {
		if p := ParseProperties(block); p["Id"] != "" && p["LoadState"] != "not-found" {
			units[p["Id"]] = p
		}
	}
	return units
}

func show(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	out, err := subprocess.Command(ctx, "systemctl", append([]string{"show"}, args...)...).Output()
	if err != nil {
		return "", fmt.Errorf("systemctl show: %w", err)
	}
	return string(out), nil
}
