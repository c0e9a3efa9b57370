// Package cli implements the command tree: flags, API calls, output and exit codes. It contains no cluster logic and
// does not assemble the daemons; the controller, agent and dev commands call package daemon.
//
// Each command group has its own file. The shared parts are root.go (the tree and exit codes), usage.go (argument
// checks, derived from each command's use line), client.go (API calls), wait.go, confirm.go and print.go.
package cli
