package directory

import (
	"fmt"
	"strings"
	"testing"
)

// fileGuards lists a kind of service for newFileRig, its steps, and a part of the error of the last step.
var fileGuards = map[string]struct{ kind, steps, refusal string }{
	"list-lost":           {"writer", "delete files, list", "were deleted, so"},
	"list-replaced":       {"plain", "restore, list", "replaced during"},
	"list-restarted":      {"plain", "crash, look, restore, open, list", "replaced during"},
	"list-database-down":  {"database", "crash, list", "half restored"},
	"list-half-restored":  {"plain", "crash, exchange files, list", "half restored"},
	"list-in-maintenance": {"plain", "maintenance, crash, exchange files, start by hand, list", "half restored"},

	"freeze-lost":           {"writer", "delete files, freeze", "were deleted, so"},
	"freeze-replaced":       {"plain", "restore, freeze", "replaced during"},
	"freeze-database-down":  {"database", "crash, freeze", "half restored"},
	"cutover-replaced":      {"plain", "replicate, restore, freeze", "replaced during"},
	"offer-replaced":        {"plain", "restore, offer", "replaced during"},
	"offer-lost-writes":     {"plain", "replicate, freeze, crash, thaw, offer", "exited during the freeze"},
	"replicate-replaced":    {"plain", "restore, replicate", "replaced during"},
	"replicate-lost-writes": {"plain", "replicate, freeze, crash, thaw, replicate", "exited during the freeze"},
	"reconnect-replaced":    {"plain", "replicate, restore, reconnect", "replaced during"},

	"confirm-exited":    {"plain", "crash, confirm", "has exited"},
	"confirm-restoring": {"plain", "maintenance, crash, exchange files, start by hand, confirm", "half restored"},
	"confirm-lost":      {"writer", "delete files, look, write other file, confirm", "were deleted"},
	"confirm-replaced":  {"plain", "restore, confirm", "replaced after"},

	"discard-closed":      {"plain", "close, break start, try open, quarantine, discard", "bad page"},
	"discard-inherited":   {"plain", "restore, look, previous move, previous move, discard", "is kept"},
	"discard-other-files": {"plain", "restore, previous move, previous move, discard", "holds other files"},
	"discard-other-copy":  {"plain", "previous move, discard", "is gone"},
	"discard-paused":      {"plain", "replicate, freeze, discard", "still frozen"},
	"discard-lost-writes": {"plain", "replicate, freeze, crash, thaw, discard", "is kept"},

	"discard-moved-on":   {"plain", "restore, next move, offer, freeze, previous move, discard", "is kept"},
	"discard-unreadable": {"plain", "freeze, close, remove fenced directory, discard", "is missing or"},
	"discard-empty":      {"plain", "delete files, discard", "is empty"},
	"discard-lost":       {"writer", "delete files, look, write other file, discard", "were deleted"},
	"discard-stopped":    {"plain", "freeze, discard", "is not served"},
	"discard-exited":     {"plain", "crash, discard", "has exited"},
	"discard-restoring":  {"plain", "maintenance, crash, exchange files, start by hand, discard", "half restored"},
	"discard-no-start":   {"plain", "crash, look, break start, try open, discard", "bad page"},
	"discard-crash-loop": {"plain", "crash, look, open, crash, look, discard", "does not start"},
	"discard-replaced":   {"plain", "restore, discard", "is kept"},

	"down-lost":          {"plain", "crash, look, unmount, move down", "were deleted"},
	"down-replaced":      {"database", "crash, look, roll back, move down", "were replaced"},
	"down-untried":       {"plain", "crash, look, restore, next move, offer, move down", "were replaced"},
	"down-lost-anchors":  {"plain", "crash, look, exchange files, move down", "were replaced"},
	"down-without-data":  {"database", "crash, look, delete data, move down", "are missing"},
	"down-after-cutover": {"plain", "replicate, freeze, crash, break start, try thaw, move down", "may lack"},

	"start-emptied":      {"writer", "delete files, look, crash, look, open", "is not restarted"},
	"trust-replaced":     {"database", "crash, look, roll back, open, confirm", "replaced after"},
	"trust-lost-anchors": {"plain", "crash, look, exchange files, open, confirm", "replaced after"},
	"trust-untimed":      {"untimed", "close, open, confirm", "replaced after"},

	"loss-missing":      {"plain", "remove directory, look, problem", "is missing"},
	"loss-forgotten":    {"plain", "unmount, look, write files, look, problem", "were deleted"},
	"loss-displaced":    {"plain", "unmount, look, problem", "were deleted"},
	"loss-deleted-data": {"writer", "delete files, look, problem", "were deleted"},
	"loss-driver":       {"database", "exchange files, look, problem", "were deleted"},
	"suspect-listed":    {"plain", "list, delete files, list", "replaced during"},
	"suspect-open-file": {"reader", "delete files, list", "replaced during"},

	"successor-trusted": {"plain", "maintenance, crash, exchange files, start by hand, look, list", "half restored"},
}

// Each case catches the planted bug of the same name; see TestStarts in test/planted.
func TestI9FileGuards(t *testing.T) {
	for name, c := range fileGuards {
		t.Run(name, func(t *testing.T) {
			g := newFileRig(t, c.kind)
			last := strings.LastIndex(c.steps, ", ")
			g.run(c.steps[:last])
			if err := g.step(c.steps[last+len(", "):]); !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Errorf("guard broken: the error is %v; want %q", err, c.refusal)
			}
		})
	}
}

func TestUsesThatTheFileGuardsAllow(t *testing.T) {
	for _, c := range []struct{ kind, steps string }{
		{"database", "list, confirm, discard, freeze, list, thaw, discard"},
		{"database", "replicate, reconnect, freeze, reconnect, thaw, offer, discard"},
		{"database", "crash, look, open, list, confirm, discard"},
		{"database", "crash, look, move down, next move, offer, list, freeze"},
		{"plain", "crash, list, freeze"},
		{"plain", "maintenance, exchange files, list, confirm, discard"},
		{"plain", "delete files, list, problem"},
		{"plain", "restore, next move, offer, list, discard, freeze"},
		{"writer", "delete files, look, replicate, reconnect, freeze"},
	} {
		t.Run(c.steps, func(t *testing.T) { newFileRig(t, c.kind).run(c.steps) })
	}
}
