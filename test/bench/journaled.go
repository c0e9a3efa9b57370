package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/test/bench/workload"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// mkfs has the commands that format an image. They leave nothing to be initialized during the measurement.
var mkfs = map[string]string{
	"ext4": "mkfs.ext4 -q -E nodiscard,lazy_itable_init=0,lazy_journal_init=0",
	"xfs":  "mkfs.xfs -q -K",
}

// keyedRows have one key per producer, so that fewer records share a sync.
func keyedRows(d time.Duration, suffix string, counts ...int) (rows []logRow) {
	for _, producers := range counts {
		rows = append(rows, logRow{
			name: fmt.Sprintf("produce keyed singles, %d producers%s", producers, suffix), goal: reported,
			keyed: true, headline: producers == 16,
			spec: workload.Spec{Kind: "produce", Producers: producers, Batch: 1, Size: 100, For: d},
		})
	}
	return rows
}

// onJournaled returns a group that compares keyed producers with NATS, both on a new file system in a loop device.
func onJournaled(fileSystem string) func(context.Context, *env, *harness.Cluster) {
	return func(ctx context.Context, e *env, _ *harness.Cluster) {
		suffix := ", journaled " + fileSystem
		mount := filepath.Join(e.dir, "mount")
		script := `mkdir "$0" && fallocate -l 4G "$0.img" && ` +
			mkfs[fileSystem] + ` "$0.img" && mount -o loop "$0.img" "$0"`
		if out, err := exec.CommandContext(ctx, "sh", "-c", script, mount).CombinedOutput(); err != nil {
			e.add(skipped("produce"+suffix, "/s", reported, fmt.Sprintf("mounting needs root and mkfs: %q", out)))
			return
		}
		// Lazy, because the group's processes are stopped later. The loop device is released when they have exited.
		defer func() { must.Do(exec.Command("umount", "--lazy", mount).Run()) }()
		e.dir = mount
		queued := keyedRows(e.round, suffix+", queued", 1)[0]
		queued.queueFirst = true
		e.compareLogs(ctx, e.cluster(ctx, harness.Options{}, 3), append(keyedRows(e.round, suffix, 1, 16), queued))
	}
}
