// Command soak checks that long-running daemons stop growing. It fills the controllers' retained history, and then lets
// hosts join and leave under light traffic, each with a new name and address. It fails if the permanent daemons still
// grow, if the ledger misses a record, or if it could not measure them.
//
// It injects no faults; see test/cluster/chaos.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func main() {
	binary := flag.String("binary", "bin/naradctl-plane", "the `binary` to test")
	duration := flag.Duration("d", 30*time.Minute, "the minimum `duration`, which includes filling the history")
	keep := flag.Bool("keep", false, "keep the logs and profiles of a run that passes")
	flag.Parse()
	if err := run(*binary, *duration, *keep); err != nil {
		fmt.Println("FAIL:", err)
		os.Exit(1)
	}
	fmt.Println("PASS")
}

func run(binary string, duration time.Duration, keep bool) error {
	if err := harness.Binaries(&binary); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "naradctl-plane-soak-")
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	c, err := harness.New(harness.Options{
		Dir: dir, Release: binary, Debug: true,
		// Retention deletes whole segments, which light traffic must be able to fill.
		Env: []string{"NARADPLANE_AGENT_SEGMENT_BYTES=16KiB", "GODEBUG=memprofilerate=" + profileRate},
	})
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	s := &soak{Cluster: c, began: time.Now(), duration: duration}
	s.log("logs and profiles are in %s", dir)
	err = must.Catch(func() { s.run(ctx) })
	c.KillAll()
	if err != nil || keep {
		s.log("kept %s", dir)
		return err
	}
	return os.RemoveAll(dir)
}
