package systemd

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/listen"
)

// Service identifies a service on its host.
type Service struct {
	// Units run the service. Gated means that a gate skips their start once the service has left.
	Units []string
	Gated bool
	Dir   string
	Ports []int
}

// stopPropagation lists the properties along which an ordinary stop spreads.
var stopPropagation = []string{"RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf", "PropagatesStopTo"}

// RunBy returns the units whose main process is one of pids.
func (u Units) RunBy(pids []int) []string {
	return u.matching(func(_ string, p Properties) bool {
		pid, _ := strconv.Atoi(p["MainPID"]) // only a service has one
		return pid != 0 && slices.Contains(pids, pid)
	})
}

func (u Units) matching(match func(name string, p Properties) bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(u)), func(name string) bool { return !match(name, u[name]) })
}

// related returns the units that the properties of the named units list.
func (u Units) related(names []string, properties ...string) (found []string) {
	for _, name := range names {
		found = append(found, u[name].list(properties...)...)
	}
	return found
}

// reachedByStop returns the named units, and all units that systemd would stop with them. The service's own units are
// excluded.
func (u Units) reachedByStop(names, own []string) (reached []string) {
	for queue := slices.Clone(names); len(queue) > 0; queue = queue[1:] {
		if name := queue[0]; !slices.Contains(reached, name) && !slices.Contains(own, name) {
			reached = append(reached, name)
			queue = append(queue, u[name].list(stopPropagation...)...)
		}
	}
	return reached
}

// stoppedWith is like reachedByStop, but returns only running units.
func (u Units) stoppedWith(names, own []string) []string {
	reached := u.reachedByStop(names, own)
	return u.matching(func(name string, p Properties) bool { return slices.Contains(reached, name) && p.running() })
}

// stoppedRegardless returns the units that systemd stops together with the service's own units, even with OnlyThisUnit.
func (u Units) stoppedRegardless(own []string) []string {
	return u.stoppedWith(append(u.related(own, "BoundBy"), u.unneededHelpers(own)...), own)
}

// unneededHelpers returns the units with StopWhenUnneeded= that only the service's own units keep running.
func (u Units) unneededHelpers(own []string) []string {
	return slices.DeleteFunc(u.related(own, "Wants", "Requires"), func(name string) bool {
		needed := slices.ContainsFunc(u[name].list("WantedBy", "RequiredBy", "BoundBy"), func(user string) bool {
			return u[user].running() && !slices.Contains(own, user)
		})
		return needed || u[name]["StopWhenUnneeded"] != "yes"
	})
}

// conflicting returns the running units that systemd stops when the service's own units start.
func (u Units) conflicting(own []string) []string {
	return slices.DeleteFunc(u.related(own, "Conflicts", "ConflictedBy"), func(name string) bool {
		return !u[name].running()
	})
}

// dependents returns the units that depend on own, or on a unit that own is a part of, such as postgresql.service.
// Targets that merely want or follow a unit are left out, because every enabled unit has those.
func (u Units) dependents(own []string) []string {
	own = slices.Concat(own, u.related(own, "PartOf"))
	strong := u.related(own, "RequiredBy", "RequisiteOf", "BoundBy", "UpheldBy", "TriggeredBy")
	weak := u.related(own, "WantedBy", "Before")
	return u.matching(func(name string, _ Properties) bool {
		depends := slices.Contains(strong, name) || slices.Contains(weak, name) && !strings.HasSuffix(name, ".target")
		return depends && !slices.Contains(own, name) && !isOurs(name)
	})
}

func isOurs(unit string) bool { return strings.HasPrefix(unit, "naradctl-plane") }

// execStatus matches what follows the command in ExecStart. It has process IDs and years, which look like ports.
var execStatus = regexp.MustCompile(` ; ignore_errors=.*`)

// mentioning returns the units whose command, environment or working directory names the service's directory or port.
func (u Units) mentioning(s Service) []string {
	words := []string{regexp.QuoteMeta(strings.ToValidUTF8(s.Dir, "?"))}
	for _, port := range s.Ports {
		words = append(words, strconv.Itoa(port))
	}
	pattern := regexp.MustCompile(`[\s=:"'!](` + strings.Join(words, "|") + `)[\s/:;"']`)
	return u.matching(func(name string, p Properties) bool {
		command := execStatus.ReplaceAllString(p["ExecStart"], "")
		text := fmt.Sprintf(" %s %s %s ", command, p["Environment"], p["WorkingDirectory"])
		return pattern.MatchString(text) && !isOurs(name)
	})
}

// describe lists units, each with the timers and sockets that start it.
func (u Units) describe(names []string) string {
	var texts []string
	for _, name := range names {
		if triggers := u[name].list("TriggeredBy"); len(triggers) > 0 {
			name += " (started by " + strings.Join(triggers, " and ") + ")"
		}
		texts = append(texts, name)
	}
	return strings.Join(texts, ", ")
}

// SourceNotes names the units that use a service which is about to leave this host. Each unit is named once.
func (u Units) SourceNotes(s Service) (notes []string) {
	named := slices.Clone(s.Units)
	note := func(names []string, format string) {
		names = u.matching(func(name string, _ Properties) bool {
			return slices.Contains(names, name) && !slices.Contains(named, name)
		})
		if named = append(named, names...); len(names) > 0 {
			notes = append(notes, fmt.Sprintf(format, u.describe(names)))
		}
	}
	note(u.stoppedRegardless(s.Units), listen.WarningPrefix+"systemd stops these units of the old host with the "+
		"service, and the agent does not start them again: %s; to keep them running, replace BindsTo= with Wants=, "+
		"and remove StopWhenUnneeded=")
	unstartable := u.related(s.Units, "RequisiteOf", "BoundBy")
	if !s.Gated {
		unstartable = append(unstartable, u.related(s.Units, "RequiredBy")...)
	}
	note(unstartable, listen.WarningPrefix+"these units of the old host require the service's unit: %s; the move "+
		"leaves them as they are, but their next start may fail until you remove that dependency")
	note(append(u.dependents(s.Units), u.related(s.Units, stopPropagation...)...),
		"these units of the old host depend on the service, and the move leaves them as they are: %s")
	note(u.mentioning(s), "these units name the service's directory or port, and stay on the old host: %s")
	return notes
}

// DestinationNotes names the units of this host that use the unit in which an arriving server will run.
func (u Units) DestinationNotes(unit string) (notes []string) {
	own := []string{unit}
	if stopped := u.stoppedWith(u.conflicting(own), own); len(stopped) > 0 {
		notes = append(notes, fmt.Sprintf("%ssystemd stops these units of the new host when %s starts, because of "+
			"Conflicts=: %s", listen.WarningPrefix, unit, u.describe(stopped)))
	}
	if users := u.dependents(own); len(users) > 0 {
		notes = append(notes, fmt.Sprintf("these units of the new host depend on %s, which will run the moved server: "+
			"%s", unit, u.describe(users)))
	}
	return notes
}

// Unchecked returns the warning for a host whose units could not be loaded. side is "old" or "new".
func Unchecked(side string, err error) string {
	return fmt.Sprintf("%sthe units of the %s host that use the service are unknown: %v", listen.WarningPrefix, side,
		err)
}

// oldestTested is the systemd of Debian 12.
const oldestTested = 252

// VersionNotes warns if this host's systemd is older than those with which kept units are tested.
func VersionNotes(ctx context.Context, side string) []string {
	version, _ := show(ctx, "--value", "--property", "Version") // the caller's Load reports a failure
	return versionNotes(version, side)
}

var number = regexp.MustCompile(`\d+`)

func versionNotes(text, side string) []string {
	version, err := strconv.Atoi(number.FindString(text))
	if err != nil || version >= oldestTested {
		return nil
	}
	return []string{fmt.Sprintf("%sthe %s host has systemd %d, and versions before %d are untested; before 251, "+
		"systemd keeps retrying a unit with Restart=always after its server has moved away: see "+
		"docs/databases.md#versions-of-systemd", listen.WarningPrefix, side, version, oldestTested)}
}
