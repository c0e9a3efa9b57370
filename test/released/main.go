// Released tests the current version against earlier releases.
//
//	released upgrade	runs a rolling upgrade from each release, under load and during moves (`make upgrade`)
//	released golden	records what a version stores, for later versions to open (`make golden`)
//
// A golden set holds the directories of controllers and agents that were killed during moves, a backup, and a
// description of their content. A test opens each set with the current version and verifies all of it. Sets use fixed
// loopback addresses, so only one can be open per host.
//
// RELEASES lists the released commits, oldest first. surface holds their APIs and names.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	program := map[string]func(context.Context, []string) error{
		"upgrade": upgradeAll, "golden": makeSet,
	}[append(os.Args, "")[1]]
	err := fmt.Errorf("usage: released upgrade|golden [flags]")
	if program != nil {
		err = program(ctx, os.Args[2:])
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
