// Command planted shows that the simulation detects bugs. It builds the simulation once, with a switch for each patch
// in this directory, and searches for a seed that catches each bug.
//
// A patch is a one-line description of the bug, optional headers, and a unified diff that changes only the bodies of
// functions. The headers are:
//
//	Scenario: NAME   only this scenario runs: main, restores, incidents, stalls or lasting
//	Seeds: N [M]     the first seeds that caught the bug, as written by -record
//
// The recorded seeds are tried first. They are only hints, because a change to the product can shift every trace.
//
// A slice must pass at any commit and in bounded time, so it requires a catch only of frequent bugs: those that two of
// the first 20 seeds caught. It tries only a few seeds on any other bug, and reports a miss without failing.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/test/planted"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

const (
	// sliceSize is the number of bugs in a slice.
	sliceSize = 6
	// frequentWithin is the number of seeds of which two must catch a bug for it to count as frequent.
	frequentWithin = 20
	// rareSeeds is the number of seeds that a slice tries on a bug that is not frequent, including its hints.
	rareSeeds = 8
	// maxCrashes is the number of runs without a verdict after which a search ends.
	maxCrashes = 5
)

var (
	maxSeeds = flag.Int("seeds", 1000, "maximum number of seeds per bug")
	only     = flag.String("only", "", "comma-separated names of the patches to run (default all)")
	selector = flag.Int("slice", -1, "run only the slice of the bugs that this number selects")
	record   = flag.Bool("record", false, "search from seed 1, and write the seeds that catch each bug to its patch")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	bugs, set, err := load(".")
	if err != nil {
		return err
	}
	if bugs, err = selectBugs(bugs); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp("", "planted")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(tmp) }()
	binary, err := set.BuildSimulation(tmp)
	if err != nil {
		return err
	}
	const row = "%-34s %-10s %-12s %5v %7v  %s\n"
	fmt.Printf(row, "bug", "caught", "invariant", "runs", "CPU", "description")
	var caught int
	var cpu time.Duration
	var failures error
	for _, b := range bugs {
		s := &search{binary: binary, bug: b}
		required := *selector < 0 || b.frequent()
		var seed int
		switch {
		case *record:
			if seed, err = s.record(*maxSeeds); err != nil {
				return err
			}
		case required:
			seed = s.first(b.candidates(*maxSeeds))
		default:
			seed = s.first(b.candidates(rareSeeds))
		}
		result := "no (rare)"
		if seed > 0 {
			result = "seed " + strconv.Itoa(seed)
			caught++
		} else if required {
			result = "NO"
			failures = errors.Join(failures, fmt.Errorf("%s was not caught", b.name))
		}
		cpu += s.cpu
		fmt.Printf(row, b.name, result, s.invariant, s.runs, s.cpu.Round(time.Second/10), b.description)
	}
	fmt.Printf("planted: caught=%d of=%d cpu=%s\n", caught, len(bugs), cpu.Round(time.Second))
	return failures
}

// selectBugs returns the bugs that the flags select.
func selectBugs(all []bug) (bugs []bug, err error) {
	if *selector >= 0 {
		bugs, number, count := planted.Slice(all, sliceSize, uint(*selector))
		fmt.Printf("slice %d of 0 to %d; again: make planted-sim-slice SLICE=%[1]d\n", number, count-1)
		return bugs, nil
	}
	if *only == "" {
		return all, nil
	}
	for name := range strings.SplitSeq(*only, ",") {
		i := slices.IndexFunc(all, func(b bug) bool { return b.name == name })
		if i < 0 {
			return nil, fmt.Errorf("no patch is named %s", name)
		}
		bugs = append(bugs, all[i])
	}
	return bugs, nil
}

// search runs the simulation with one bug.
type search struct {
	binary string
	bug    bug

	runs, crashes int
	cpu           time.Duration
	// invariant is the first one that was violated.
	invariant string
}

// first returns the first of some seeds that catches the bug, or zero.
func (s *search) first(seeds []int) int {
	for _, seed := range seeds {
		if s.crashes < maxCrashes && s.catches(seed) {
			return seed
		}
	}
	return 0
}

// record is first without hints. It also looks for a second seed that makes the bug frequent, and updates the patch.
func (s *search) record(limit int) (int, error) {
	seed := s.first(between(1, limit))
	if seed == 0 {
		return 0, nil
	}
	s.bug.seeds = []int{seed}
	if second := s.first(between(seed+1, frequentWithin)); second > 0 {
		s.bug.seeds = append(s.bug.seeds, second)
	}
	return seed, os.WriteFile(s.bug.path, []byte(s.bug.text()), 0o644)
}

var violation = regexp.MustCompile(`seed \d+ at commit \S+ (\S+) violated`)

// catches runs one seed. Each has its own process, because a bug may also crash the simulation, which is no catch.
func (s *search) catches(seed int) bool {
	cmd := exec.Command(s.binary, "-test.run=HoldInSimulation", "-test.timeout=10m", "-sim.once",
		"-sim.seed="+strconv.Itoa(seed))
	if s.bug.scenario != "" {
		cmd.Args = append(cmd.Args, "-sim."+s.bug.scenario)
	}
	cmd.Dir, cmd.Env = "test/sim", append(os.Environ(), trigger.BugVariable+"="+s.bug.name)
	out, err := cmd.CombinedOutput()
	s.runs++
	if cmd.ProcessState != nil {
		s.cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	m := violation.FindSubmatch(out)
	if m != nil && s.invariant == "" {
		s.invariant = string(m[1])
	}
	if m == nil && err != nil {
		s.crashes++
		fmt.Fprintf(os.Stderr, "%s: seed %d ended without a verdict: %v\n%.2000s\n", s.bug.name, seed, err, out)
	}
	return m != nil
}
