// Package drivertest is the conformance suite for drivers. It checks call ordering, idempotence, freezes under writes,
// copies, file patterns, crashes and, if the driver implements them, probes, preflight checks and warm moves. Each
// failure names its consequence. "naradctl-plane store test" prints the results, and Go tests can call Run.
//
// The suite uses its own partitions and directories, and leaves them closed. It does not simulate power loss.
// A successful run takes at least 15 s, because the last check waits for background work.
package drivertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
)

// Subject is the driver under test, with the hooks that the suite needs.
type Subject struct {
	Driver driver.Driver
	// Destination runs the standbys of warm moves, for stores whose source and standby need different addresses. The
	// default is Driver.
	Destination driver.Driver
	// Dir is an empty directory in which the partitions' directories are created.
	Dir string
	// Topic is the topic name of the test partitions. Empty means "store-test".
	Topic string
	// Write writes a key as a client would, and returns nil once the store has acknowledged the write. Write must
	// return when ctx ends. If Write is nil, the suite cannot detect lost writes.
	Write func(ctx context.Context, p driver.Partition, key string) error
	// Read returns nil if a client finds what Write wrote under a key.
	Read func(ctx context.Context, p driver.Partition, key string) error
	// Restart kills the driver, with the store if it is the same process, and starts it again. May be nil.
	Restart func(ctx context.Context) error
	// Starts indicates that the driver starts a process for each partition. The suite kills that process and checks
	// that it is started again.
	Starts bool
	// Patience is the timeout of each call. Zero means one minute.
	Patience time.Duration
}

// Result is the outcome of one check.
type Result struct {
	Check string
	// Problem describes the failure, or why the check was skipped. It is empty if the check passed.
	Problem string
	// Why is the consequence of a failure, or what a skipped check would have detected.
	Why string
	// LeftOut reports that the check was skipped.
	LeftOut bool
	// Warning describes a weakness that does not fail the check. It is usually empty.
	Warning string
}

// Failed reports whether the check ran and failed.
func (r Result) Failed() bool { return r.Problem != "" && !r.LeftOut }

// check is one conformance check. If it returns a fatal error, the remaining checks are skipped.
type check struct {
	name string
	why  string
	run  func(*trial, context.Context) error
}

// skipped is the error of a check that cannot run. Its text is the reason.
type skipped string

func (l skipped) Error() string { return string(l) }

// fatal is a failure that prevents all later checks.
type fatal struct{ error }

var checks = []check{
	{"it reports a stable version", "partitions move only between hosts that can read each other's files", describes},
	{"a new partition opens", "all other checks depend on it", opensNew},
	{"its file patterns are valid", "the agent uses them to decide what to copy", reportsFiles},
	{"an empty directory is refused unless the partition is new",
		"an unmounted disk would come back as an empty store and accept writes", refusesEmpty},
	{"writes survive closing and reopening", "a move closes the partition on one host and opens it on another", keeps},
	{"opening as new keeps existing data", "the agent repeats the first Open if its response is lost", freshKeeps},
	{"a freeze ends writing until the next open", "the new owner would lack writes acknowledged after the freeze",
		freezes},
	{"a frozen partition needs no directory",
		"the agent fences the directory, so that a reboot or an operator cannot start the store on it",
		freezesWhileFenced},
	{"a late call is refused", "a delayed Open would end a later freeze", refusesLate},
	{"a copy opens and has everything that was acknowledged", "this is what a file move does", copies},
	{"writes resume after a cancelled freeze", "a move may be cancelled while the partition is frozen", thaws},
	{"a call can be repeated after a lost response", "the agent retries after a broken connection or a restart",
		repeats},
	{"closing rejects the writes that waited in a freeze",
		"the copy is already final, so the new owner would lack them", rejectsWaiting},
	{"a closed partition has no open files and takes no writes", "its directory is deleted or moved to another host",
		closes},
	{"sealed files never change and appended files only grow",
		"the agent does not re-read them, so the copy would be stale", patternsHold},
	{"a frozen partition stays frozen when the driver crashes", "it would acknowledge writes that the new owner lacks",
		crashFrozen},
	{"acknowledged writes survive a crash of the driver", "there is no other copy", crashOpen},
}

var startsAgain = check{
	"a service that was killed starts again", "only the agent may start it, so it would stay down after a crash",
	killed,
}

// Run tests the driver, calls report after each check, and returns the number of failed checks. An error means that
// the suite could not run.
func Run(ctx context.Context, s Subject, report func(Result)) (failed int, err error) {
	if s.Topic == "" {
		s.Topic = "store-test"
	}
	if s.Patience <= 0 {
		s.Patience = time.Minute
	}
	if s.Destination == nil {
		s.Destination = s.Driver
	}
	d, err := s.Driver.Describe(ctx)
	if err != nil {
		return 0, fmt.Errorf("the driver does not answer: %w", err)
	}
	t := &trial{Description: d, Subject: s, p: driver.Partition{Name: s.Topic + "/0", Directory: s.Dir + "/0"}}
	defer func() { err = errors.Join(err, t.end(context.WithoutCancel(ctx))) }()
	stopped, all := "", slices.Concat(checks, optionalChecks)
	if s.Starts {
		all = append(all, startsAgain)
	}
	for _, c := range append(all, noBackgroundWork) {
		r := Result{Check: c.name, Why: c.why}
		if stopped != "" {
			r.Problem, r.LeftOut = "skipped because "+stopped, true
			report(r)
			continue
		}
		err := c.run(t, ctx)
		if ctx.Err() != nil {
			return t.failed, ctx.Err()
		}
		r.Warning, t.warning = t.warning, ""
		var out skipped
		var stop fatal
		switch {
		case errors.Is(err, errNotImplemented):
			continue
		case errors.As(err, &out):
			r.Problem, r.LeftOut = string(out), true
		case err != nil:
			r.Problem = err.Error()
			t.failed++
		}
		if errors.As(err, &stop) {
			stopped = fmt.Sprintf("%q failed", c.name)
		}
		report(r)
	}
	return t.failed, nil
}
