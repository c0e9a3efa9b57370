package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	sparseBytes = 379 << 30
	extentBytes = 4 << 20
	extentCount = 16
)

// sparseFiles compares the move of a nearly empty file with that of a dense file with the same data. rsync is no
// useful baseline, because it reads the holes.
func sparseFiles(ctx context.Context, e *env, _ *harness.Cluster) {
	c := e.fileCluster(ctx, harness.Options{})
	var sparseTimes, denseTimes, sparseSpace, denseSpace []float64
	for run := range e.runs {
		elapsed, allocated := e.moveImage(ctx, c, fmt.Sprint("dense", run), extentCount*extentBytes)
		denseTimes, denseSpace = append(denseTimes, elapsed), append(denseSpace, allocated)
		elapsed, allocated = e.moveImage(ctx, c, fmt.Sprint("sparse", run), sparseBytes)
		sparseTimes, sparseSpace = append(sparseTimes, elapsed), append(sparseSpace, allocated)
	}
	name := fmt.Sprintf("a sparse file of %d GiB with %d MiB of data", sparseBytes>>30, extentCount*extentBytes>>20)
	const note = "against a move of a dense file with the same data"
	e.add(compared("move of "+name, median(sparseTimes), median(denseTimes), "ms", ratioAtMost(2), note),
		compared("space for "+name, median(sparseSpace), median(denseSpace), "MiB", ratioAtMost(1.1), note))
}

// moveImage moves a file with evenly spread extents, and checks the copy.
func (e *env) moveImage(ctx context.Context, c *harness.Cluster, topic string, size int64) (ms, allocatedMiB float64) {
	dir, name := filepath.Join(e.dir, topic), topic+".img"
	must.Do(os.Mkdir(dir, 0o755))
	extent := make([]byte, extentBytes)
	must.Get(rand.Read(extent))
	source := must.Get(os.Create(filepath.Join(dir, name)))
	for i := range int64(extentCount) {
		must.Get(source.WriteAt(extent, i*size/extentCount))
	}
	must.Do(source.Truncate(size))
	must.Do(source.Close())
	adoptFiles(ctx, c, topic, dir)
	elapsed, record := e.timeMove(ctx, c, topic, "agent-2")
	e.log("%s: move %.0f ms, freeze %.0f ms", topic, milli(elapsed), milli(record.GetStats().GetFreeze().AsDuration()))

	moved := must.Get(os.Open(findFile(c.Agents[1].DataDir, name)))
	defer moved.Close()
	got := make([]byte, extentBytes)
	for i := range int64(extentCount) {
		must.Get(moved.ReadAt(got, i*size/extentCount))
		must.Do(harness.Check(bytes.Equal(got, extent), "extent %d of %s differs", i, moved.Name()))
	}
	info := must.Get(moved.Stat())
	must.Do(harness.Check(info.Size() == size, "%s has %d bytes, want %d", moved.Name(), info.Size(), size))
	return milli(elapsed), float64(info.Sys().(*syscall.Stat_t).Blocks) * 512 / (1 << 20)
}

// findFile returns the path of the first file with a name below root.
func findFile(root, name string) (found string) {
	must.Do(filepath.WalkDir(root, func(path string, _ fs.DirEntry, _ error) error {
		if filepath.Base(path) != name {
			return nil // even after an error: agents remove directories at any time
		}
		found = path
		return fs.SkipAll
	}))
	must.Do(harness.Check(found != "", "there is no %s below %s", name, root))
	return found
}
