package systemd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// crowded has one unit on each line, with "|" between its properties.
var crowded = strings.NewReplacer("\n", "\n\nActiveState=active\nId=", "|", "\n").Replace(`
db.service|MainPID=7|RequiredBy=worker.service "a\\x2db.service"|BoundBy=bound.service|PartOf=all.service` +
	`|WantedBy=multi-user.target dump.service|Wants=helper.service shared.service|ConflictedBy=rival.service
all.service|RequiredBy=web.service|ConsistsOf=db.service sibling.service
bound.service|RequiredBy=above.service
above.service|RequiredBy=bound.service
helper.service|StopWhenUnneeded=yes|WantedBy=db.service
shared.service|StopWhenUnneeded=yes|WantedBy=db.service web.service
dump.service|TriggeredBy=dump.timer
tar.service|ExecStart={ path=/bin/tar ; argv[]=tar -c /srv/db/x ; ignore_errors=no ; pid=0 }
exporter.service|Environment=URL=db://localhost:5432/shop
sibling.service|ExecStart={ argv[]=db /srv/db2 /old/srv/db 15432 ; ignore_errors=no ; pid=5432 ; code=0 }
naradctl-plane-keep.service|Environment=PORT=5432
a\x2db.service
multi-user.target
rival.service
web.service
worker.service`)

func checkNotes(t *testing.T, notes []string, want ...string) {
	t.Helper()
	if !slices.EqualFunc(notes, want, func(note, part string) bool { return strings.Contains(note+"$", part) }) {
		t.Errorf("the notes are:\n%s\nwant: %q", strings.Join(notes, "\n"), want)
	}
}

func TestNotesNameTheUsersOfAService(t *testing.T) {
	others := []string{"tar.service", "exporter.service", "naradctl-plane-keep.service"}
	units, err := load([]string{"db.service"}, others, func(names []string) (string, error) {
		return strings.Join(slices.DeleteFunc(strings.Split(crowded, "\n\n"), func(block string) bool {
			return !slices.Contains(names, ParseProperties(block)["Id"])
		}), "\n\n"), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	service := Service{Units: units.RunBy([]int{0, 7}), Dir: "/srv/db", Ports: []int{5432}}
	const stopped, mention = "again: above.service, bound.service, helper.service;", ": exporter.service, tar.service$"
	checkNotes(t, units.SourceNotes(service), stopped, `unit: a\x2db.service, worker.service;`,
		"are: dump.service (started by dump.timer), web.service$", mention)
	service.Gated = true
	checkNotes(t, units.SourceNotes(service), stopped, "web.service, worker.service$", mention)
	checkNotes(t, units.DestinationNotes("db.service"), "Conflicts=: rival.service$", "worker.service")
	checkNotes(t, units.SourceNotes(Service{Units: []string{"web.service"}, Dir: "/srv/web"}))
}

func FuzzNotes(f *testing.F) {
	f.Add(crowded, "/srv/db")
	f.Fuzz(func(_ *testing.T, text, dir string) {
		parseUnits(text).SourceNotes(Service{Units: []string{"db.service"}, Dir: dir})
		parseUnits(text).DestinationNotes("db.service")
	})
}

func TestOnlyOldVersionsGetAWarning(t *testing.T) {
	checkNotes(t, versionNotes("249.11-0ubuntu3.12\n", "old"), "old host has systemd 249,")
	checkNotes(t, versionNotes("v243.8-1.fc31", "new"), "systemd 243,")
	checkNotes(t, append(versionNotes("252.39-1~deb12u1", "old"), versionNotes("", "old")...))
}

func TestCompanionsBelongToOneInstance(t *testing.T) {
	root := Root(t.TempDir())
	for _, link := range []string{"db@a.service.wants/dump@a.timer", "db@a.service.wants/wal@a.service",
		"timers.target.wants/check@a.timer", "timers.target.wants/check@ba.timer", "db@b.service.wants/dump@b.timer",
		"multi-user.target.wants/vpn@a.service", "timers.target.wants/masked@a.timer", "masked@a.timer"} {
		path := filepath.Join(string(root), "etc/systemd/system", link)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.Symlink(os.DevNull, path)); err != nil {
			t.Fatal(err)
		}
	}
	if got := strings.Join(root.Companions("db@a.service"), " "); got != "check@a.timer dump@a.timer wal@a.service" {
		t.Errorf("the companions are %s", got)
	}
	got := root.NotEnabled([]string{"dump@a.timer", "dump@c.timer", "masked@a.timer", "--root=x.timer", "../x.timer"})
	if !slices.Equal(got, []string{"dump@c.timer"}) {
		t.Errorf("not enabled: %q", got)
	}
}

func TestDormantServersThatCollide(t *testing.T) {
	list := DormantServers(func(context.Context) []Dormant {
		return []Dormant{{"own", "/srv/db", []int{1}}, {"apart", "/srv/db2", []int{2, 0}},
			{"port", "/srv/a", []int{1}}, {"below", "/srv/db/x", nil}}
	})
	checkNotes(t, list.Notes(t.Context(), Service{Units: []string{"own"}, Dir: "/srv/db", Ports: []int{1, 0}}),
		"uses port 1,", "uses /srv/db/x,")
}
