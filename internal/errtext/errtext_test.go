package errtext

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

var named = map[string]string{
	"reopen: the server of db/0 exited: FATAL":  "reopen: the server of db/0 exited: FATAL",
	"open partition 9/0: start: exit status 1":  "open partition db/0: start: exit status 1",
	"roll back partition 9/3: no space":         "roll back partition db/3: no space",
	"open: partition 9/0: file a, byte 2: bad":  "open: partition db/0: file a, byte 2: bad",
	"open: open partition 9/0: partition 9/0":   "open: open partition db/0: partition db/0",
	"open partition 9/1: db/10 has the port":    "open partition db/1: db/10 has the port",
	"open partition 9/0: /data/9/0: no WAL 9/0": "open partition db/0: /data/9/0: no WAL 9/0",
	"partition 19/0 has no active copy here":    "partition 19/0 has no active copy here",
	"open: open /data: no such file":            "open: open /data: no such file",
}

func TestReplaceIDs(t *testing.T) {
	for text, want := range named {
		if got := Only(9, "db").ReplaceIDs(text); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}

// The last layer is the cause. Only the names of partitions may change in it.
func FuzzReplaceIDs(f *testing.F) {
	for text := range named {
		f.Add(text, "no space left")
	}
	f.Fuzz(func(t *testing.T, wrappers, cause string) {
		got := Only(9, "db").ReplaceIDs(wrappers + ": error " + cause)
		if !strings.Contains(cause, "partition") && !strings.HasSuffix(got, cause) {
			t.Errorf("%q lacks the cause %q", got, cause)
		}
	})
}

func TestLoggerNamesPartitions(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	log := Logger(zap.New(core), Only(9, "db")).With(zap.Stringer("partition", cluster.PartitionID{Topic: 9}))
	log.Debug("disabled")
	log.Warn("failed", zap.Stringer("other", cluster.PartitionID{Topic: 8, Index: 1}),
		zap.Error(errors.New("open partition 9/0: full")), zap.String("problem", "partition 9/0 is busy"))
	want := map[string]any{
		"partition": "db/0", "other": "8/1", "error": "open partition db/0: full", "problem": "partition db/0 is busy",
	}
	if all := logs.All(); len(all) != 1 || !maps.Equal(all[0].ContextMap(), want) {
		t.Errorf("logged %v", all)
	}
}

func TestReportCollectsOnlyOfferedCommands(t *testing.T) {
	ctx, found := WithFindings(t.Context())
	m := cmdline.Sprintf("a has changed:%s", cmdline.Offer("", cmdline.New("true")))
	for _, ctx := range []context.Context{ctx, ctx, t.Context()} {
		if got := Report(ctx, m); got != "a has changed (to fix that: true)" {
			t.Errorf("the blocker is %q", got)
		}
	}
	Report(ctx, cmdline.Sprintf("%s", "b\n  run: false"))
	if coded, lines := found.List(); len(coded) > 0 || len(lines) != 1 || lines[0].Text != "a has changed" {
		t.Errorf("collected %v", lines)
	}
}

func TestFindingHasTheReportedText(t *testing.T) {
	ctx, found := WithFindings(t.Context())
	m := cmdline.Sprintf("keep %s", "a\nb")
	ReportAs(ctx, KeepAddress, m)
	want := Finding{KeepAddress, ReportAs(ctx, KeepAddress, m)}
	if coded, lines := found.List(); len(lines) > 0 || !slices.Equal(coded, []Finding{want}) {
		t.Errorf("collected %v and %v, want only %v", coded, lines, want)
	}
}
