// Command naradctl-plane moves single-owner partitions between hosts. One binary contains the controller, the agent
// and the operator CLI. This package only sets up the process: commands are in its internal/cli, daemons in its
// internal/daemon.
package main

import (
	"context"
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/cli"
)

func main() {
	crashBySignal()
	os.Exit(cli.Execute(context.Background(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

// crashBySignal makes a panic, or the watchdog's SIGABRT, terminate the process with a signal. Go would exit
// with status 2 in both cases, which is also the code of a usage error, so systemd would not restart the
// daemon.
func crashBySignal() {
	if os.Getenv("GOTRACEBACK") != "" {
		return // keep an explicit debugging setting
	}
	debug.SetTraceback("crash")
	// A core file would contain user data.
	_ = unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{})
}
