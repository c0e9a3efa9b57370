package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// plainFiles is a driver without a service, so that a move costs only the copy.
type plainFiles struct{}

func (plainFiles) Describe(context.Context) (driver.Description, error) {
	return driver.Description{Version: "1"}, nil
}
func (plainFiles) Open(context.Context, driver.Partition, bool) error       { return nil }
func (plainFiles) Close(context.Context, driver.Partition) error            { return nil }
func (plainFiles) Freeze(context.Context, driver.Partition) (uint64, error) { return 0, nil }
func (plainFiles) Check(context.Context, driver.Partition) (uint64, error)  { return 0, nil }
func (plainFiles) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{}, nil
}

// trees compares file moves of many 4 KiB files with a local rsync, alternating between the two.
func trees(files int) func(context.Context, *env, *harness.Cluster) {
	return func(ctx context.Context, e *env, c *harness.Cluster) {
		for _, name := range []string{"agent-1", "agent-2"} {
			server := httptest.NewServer(driver.Handler(plainFiles{}))
			defer server.Close()
			must.Get(c.AddAgent(ctx, name, "--stores", "files="+server.Listener.Addr().String()))
			must.Do(harness.Poll(ctx, "the agent has its store", func() error {
				return harness.Check(len(must.Get(c.API.Members(ctx))[name].GetNode().GetStores()) == 1, "it has none")
			}))
		}
		var moved, frozen, copied, unchanged []float64
		for round := range copyRounds {
			topic := fmt.Sprint("tree", round)
			dir := filepath.Join(e.dir, topic)
			writeTree(dir, files)
			must.Get(c.CLI(ctx, "store", "adopt", topic, "--store", "files", "--node", "agent-1", "--dir", dir,
				"--start", "--timeout", "5m"))
			timeScript(ctx, `sync -f "$0" && sleep 1`, dir) // files younger than a second count as being written
			copied = append(copied, timeScript(ctx, `rsync -a "$0/" "$0.rsync" && sync -f "$0.rsync"`, dir))
			unchanged = append(unchanged, timeScript(ctx, `rsync -a "$0/" "$0.rsync"`, dir))

			id := must.Get(c.API.Assignments(ctx, topic))[0].GetPartition().GetTopicId()
			stop := e.profile(ctx, fmt.Sprint("tree-", files), c.Agents...)
			must.Do(ended(ctx, c, id, 0, must.Get(c.API.StartMove(ctx, topic, 0, "agent-2"))))
			stop()
			s := stats(ctx, c, topic)[0]
			moved = append(moved, milli(s.GetDuration().AsDuration()))
			frozen = append(frozen, milli(s.GetFreeze().AsDuration()))
		}
		_, source := memory(c.Agents[0].PID())
		_, destination := memory(c.Agents[1].PID())
		name := fmt.Sprintf("%d files of 4 KiB", files)
		e.add(compared("move of "+name, median(moved), median(copied), "ms", ratioAtMost(1), "against rsync -a and one sync"),
			compared("freeze of "+name, median(frozen), median(unchanged), "ms", ratioAtMost(1), "against a no-op rsync"),
			row("agent memory, "+name, max(source, destination)/(1<<20), "MiB", valueAtMost(300), "peak RSS of either agent"))
	}
}

func writeTree(root string, files int) {
	const filesPerDirectory = 500
	content := make([]byte, 4<<10)
	for i := range files {
		dir := filepath.Join(root, strconv.Itoa(i/filesPerDirectory))
		must.Do(os.MkdirAll(dir, 0o755))
		must.Get(rand.Read(content))
		must.Do(os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), content, 0o644))
	}
}

// timeScript runs a shell script with dir as $0 and returns its duration in milliseconds.
func timeScript(ctx context.Context, script, dir string) float64 {
	start := time.Now()
	out, err := exec.CommandContext(ctx, "sh", "-c", script, dir).CombinedOutput()
	must.Do(harness.Check(err == nil, "%s: %v: %s", script, err, out))
	return milli(time.Since(start))
}
