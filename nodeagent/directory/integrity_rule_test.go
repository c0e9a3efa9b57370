package directory

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const fileTableHead = `# When the files may be relied on

TestFileTable prints these tables from [integrity_rule.go](../integrity_rule.go), which defines the purposes.

## mayRelyOn

Unless a row says otherwise, the copy arrived with move 8, has been read by move 9, and is asked about move 9.
The callers check the copy's state too, so "yes" only means that the files are no obstacle.
Between Probe and Confirm, ConfirmCopy also refuses an empty directory, unless a replicating service has answered.

| Answer | Meaning |
|---|---|
| no | Refused for now |
| cancel | Refused until an operator cancels the move |
| keep | The other copy may be newer, and is retained |
| unusable | The original is missing or does not start |
| gone | This is not the copy that the move has read |

| Copy | Offer | List | Freeze | Replicate | Reconnect | Cut over | Probe | Confirm | Discard | Move down | Start | Keep trust | Touch |
|---|---|---|---|---|---|---|---|---|---|---|---|---|---|
`

const fileRows = `running: lost; emptied; mismatch; replaced; replaced earlier; writes lost; anchors lost; empty; unreadable
running, database: empty; data missing; no birth times
running, arrived later: mismatch; replaced
running, external driver: anchors lost; driver silent
restarted by hand: maintenance; anchors lost; anchors lost, maintenance; database, maintenance
exited: emptied; anchors lost; untried; start failed; keeps exiting
exited, imported, external driver: empty; empty, anchors lost; never served; never served, empty
exited, database: admitted while down; released
frozen: lost; mismatch; replaced; no birth times; in memory; stranded
outdated: running; exited; frozen
stranger's: running; exited; frozen`

var fileConditions = map[string]func(*fileFacts){
	"running":           func(f *fileFacts) { f.serving, f.serverRuns, f.uninterrupted = true, true, true },
	"restarted by hand": func(f *fileFacts) { f.serving, f.serverRuns = true, true },
	"exited":            func(f *fileFacts) { f.serviceErr = os.ErrProcessDone },
	"frozen":            func(f *fileFacts) { f.record.Frozen = true },

	"outdated":   func(f *fileFacts) { f.origin, f.mismatch = originOutdated, true },
	"stranger's": func(f *fileFacts) { f.origin, f.mismatch = originStranger, true },

	"database":        func(f *fileFacts) { f.knowsFiles, f.replicates = true, true },
	"external driver": func(f *fileFacts) { f.external = true },
	"imported":        func(f *fileFacts) { f.imported = true },
	"driver silent":   func(f *fileFacts) { f.serviceErr = os.ErrDeadlineExceeded },
	"maintenance":     func(f *fileFacts) { f.maintenance = true },
	"start failed":    func(f *fileFacts) { f.startErr = os.ErrInvalid },
	"keeps exiting":   func(f *fileFacts) { f.exits = 2 },
	"in memory":       func(f *fileFacts) { f.freezesInMemory, f.record.Replicating = true, 9 },

	"lost":         func(f *fileFacts) { f.lost, f.uninterrupted = os.ErrNotExist, false },
	"emptied":      func(f *fileFacts) { f.lost, f.uninterrupted, f.emptied = os.ErrNotExist, false, true },
	"mismatch":     func(f *fileFacts) { f.mismatch = true },
	"anchors lost": func(f *fileFacts) { f.anchorsLost = true },
	"data missing": func(f *fileFacts) { f.dataMissing = true },
	"empty":        func(f *fileFacts) { f.empty = true },
	"unreadable":   func(f *fileFacts) { f.unreadable = os.ErrPermission },

	"never served":        func(f *fileFacts) { f.record.Files, f.record.Adopted = nil, "/data/0" },
	"no birth times":      func(f *fileFacts) { f.record.Files = &fingerprint{} },
	"replaced":            func(f *fileFacts) { f.record.Replaced = 9 },
	"replaced earlier":    func(f *fileFacts) { f.record.Replaced = 8 },
	"writes lost":         func(f *fileFacts) { f.record.LostWrites = 9 },
	"arrived later":       func(f *fileFacts) { f.record.Identity, f.record.LastMove = 10, 0 },
	"untried":             func(f *fileFacts) { f.record.Untried = true },
	"admitted while down": func(f *fileFacts) { f.record.DownMove = 9 },
	"released":            func(f *fileFacts) { f.record.Released = true },
	"stranded":            func(f *fileFacts) { f.record.Stranded = &store.Stranding{} },
}

const lossTableHead = `
## judgeLoss

The last three columns are the fields that are set in the record. Emptied is never set for a frozen copy or an external driver.

| Directory | Lost | Emptied | RunsEmpty | Replaced |
|---|---|---|---|---|
`

const lossRows = `has files: lost before; emptied before; writes to deleted data; data gone
missing: exited
empty: lost before; another directory; another directory, exited; listed with files
empty, anchors lost: deleted file open; writes to deleted data; ran empty before, listed with files; external driver`

var lossConditions = map[string]func(*lossFacts){
	"has files":              func(*lossFacts) {},
	"missing":                func(f *lossFacts) { f.missing = true },
	"empty":                  func(f *lossFacts) { f.empty = true },
	"exited":                 func(f *lossFacts) { f.exited = true },
	"lost before":            func(f *lossFacts) { f.wasLost = true },
	"emptied before":         func(f *lossFacts) { f.emptied = true },
	"writes to deleted data": func(f *lossFacts) { f.writesDeletedData = true },
	"data gone":              func(f *lossFacts) { f.dataGone = true },
	"another directory":      func(f *lossFacts) { f.otherDirectory = true },
	"listed with files":      func(f *lossFacts) { f.listedData = true },
	"anchors lost":           func(f *lossFacts) { f.anchorsLost = true },
	"deleted file open":      func(f *lossFacts) { f.opensDeletedFiles = true },
	"ran empty before":       func(f *lossFacts) { f.runsEmpty = true },
	"external driver":        func(f *lossFacts) { f.external = true },
}

// describeAnswer returns the table's word for an answer of mayRelyOn.
func describeAnswer(err error) string {
	refusal, _ := errors.AsType[*cluster.Error](err)
	switch {
	case err == nil:
		return "yes"
	case errors.Is(err, errReplaced):
		return "keep"
	case refusal != nil && refusal.Remedy.Action == cluster.CancelMove:
		return "cancel"
	case cluster.ReasonOf(err) == cluster.ReasonCorrupt:
		return "unusable"
	case cluster.ReasonOf(err) == cluster.ReasonNotFound:
		return "gone"
	}
	return "no"
}

// TestFileTable checks that testdata/files.md matches mayRelyOn and judgeLoss. With REWRITE=1 it updates the file.
func TestFileTable(t *testing.T) {
	table := fileTableHead
	for _, row := range tableRows(fileRows) {
		timed := &fingerprint{Directory: fstree.ID{Born: 1}}
		f := fileFacts{move: 9, record: &record{Name: "db/0", Identity: 8, LastMove: 9, Files: timed}}
		for condition := range strings.SplitSeq(row, ", ") {
			fileConditions[condition](&f)
		}
		table += "| " + row
		for p := toOffer; p <= toTouch; p++ {
			table += " | " + describeAnswer(mayRelyOn(p, f))
		}
		table += " |\n"
	}
	table += lossTableHead
	word := map[bool]string{true: "yes", false: "no"}
	for _, row := range tableRows(lossRows) {
		var f lossFacts
		for condition := range strings.SplitSeq(row, ", ") {
			lossConditions[condition](&f)
		}
		found := judgeLoss(f)
		table += fmt.Sprintf("| %s | %s | %s | %s | %s |\n", row, word[found.lost != nil], word[found.emptied],
			word[found.runsEmpty], word[found.replaced])
	}
	compareTable(t, "testdata/files.md", table)
}
