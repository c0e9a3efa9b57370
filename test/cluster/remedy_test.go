package cluster_test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/test/rig/remedy"
)

var (
	suggestedCommand = regexp.MustCompile(`(?:naradctl-plane|override:) ([a-z][^"\\\n;,)]+)`)
	placeholder      = regexp.MustCompile(`^[A-Z][A-Z/=-]+$`)
	unitCommand      = regexp.MustCompile(`^systemctl (start|restart) naradctl-plane-(\w+)  # .*start (.+) as before$`)
)

// advice returns the arguments of the last command that a message suggests. values are pairs of a placeholder and its
// replacement. Any other placeholder fails the test.
func (e *env) advice(message string, values ...string) []string {
	e.Helper()
	commands := suggestedCommand.FindAllStringSubmatch(message, -1)
	if len(commands) == 0 {
		e.Fatalf("no command is suggested in %q", message)
	}
	args := strings.Fields(strings.NewReplacer(values...).Replace(commands[len(commands)-1][1]))
	if slices.ContainsFunc(args, placeholder.MatchString) {
		e.Fatalf("the suggested command is incomplete: %q", args)
	}
	return args
}

// follow runs the last command that a message suggests, in the cluster's directory, and returns its output.
func (e *env) follow(message string, values ...string) string {
	e.Helper()
	args := e.advice(message, values...)
	if !slices.Contains([]string{"agent", "controller", "tls"}, args[0]) {
		args = append(args, e.cluster.Reach(e.cluster.ControllerAddresses()...)...)
	}
	cmd := exec.CommandContext(e.ctx, binaries.release, args...)
	cmd.Dir = e.cluster.Dir
	out, err := cmd.CombinedOutput()
	e.Logf("$ naradctl-plane %s\n%s", strings.Join(args, " "), out)
	e.must(err)
	return string(out)
}

// problem is a status finding whose remedy a test follows.
type problem struct {
	*planev1.StatusFinding
	e         *env
	ran, gone bool
}

// problem waits for a finding with a cause and a text, which quotes the manual step of the remedy if there is one.
// The test fails unless it then runs the finding's next command and sees the problem resolved. It also fails if that
// command only informs, and package remedy states no reason.
func (e *env) problem(cause, text string) *problem {
	e.Helper()
	p := &problem{e: e}
	e.until(fmt.Sprintf("status shows %s with %q", cause, text), func() error {
		findings := e.status().GetFindings()
		for _, f := range findings {
			if f.GetCause() == cause && strings.Contains(f.GetText(), text) {
				p.StatusFinding = f
				return nil
			}
		}
		return fmt.Errorf("it shows %v", findings)
	})
	e.Logf("%s: %s; next: %s", cause, p.GetText(), p.GetNextCommand())
	e.must(remedy.Check(p.StatusFinding))
	e.Cleanup(func() {
		if p.gone && (p.ran || p.GetNextCommand() == "") {
			e.must(remedy.Followed(cause))
		} else if !e.Failed() {
			e.Errorf("the remedy for %s was not followed to recovery", cause)
		}
	})
	return p
}

// next returns the finding's next command, for a caller that runs it itself.
func (p *problem) next() string {
	p.ran = true
	return p.GetNextCommand()
}

// run runs the finding's next command, which must succeed.
func (p *problem) run(values ...string) *problem {
	p.e.Helper()
	switch next := p.next(); {
	case next == "":
	case strings.HasPrefix(next, "naradctl-plane agent "):
		p.e.startAgent(next, values...)
	case strings.HasPrefix(next, "naradctl-plane "):
		p.e.follow(next, values...)
	default:
		p.e.onHost(next)
	}
	return p
}

// startAgent runs a suggested agent command. The harness chooses the port and the directory.
func (e *env) startAgent(command string, values ...string) {
	e.Helper()
	args := strings.Fields(strings.NewReplacer(values...).Replace(command))[2:]
	var name string
	var flags []string
	for pair := range slices.Chunk(args, 2) {
		switch pair[0] {
		case "--node-id":
			name = pair[1]
		case "--listen", "--data-dir":
		default:
			flags = append(flags, pair...)
		}
	}
	e.must2(e.cluster.AddAgent(e.ctx, name, flags...))
}

// onHost runs a command for a daemon's host, and returns its output. The harness takes the place of systemd.
func (e *env) onHost(command string) string {
	e.Helper()
	e.Log("$", command)
	unit := unitCommand.FindStringSubmatch(command)
	if unit == nil {
		if strings.Contains(command, "systemctl") || strings.HasPrefix(command, "ssh ") {
			e.Fatalf("%q is not for a daemon of this test", command)
		}
		out, err := exec.CommandContext(e.ctx, "sh", "-c", command).CombinedOutput()
		e.Logf("%s", out)
		e.must(err)
		return string(out)
	}
	for name := range strings.SplitSeq(unit[3], ", ") {
		p := e.cluster.Process(name)
		if p.Args[0] != unit[2] {
			e.Fatalf("%q names the wrong unit for %s", command, name)
		}
		if p.Running() && unit[1] == "restart" {
			e.must(p.Stop(time.Minute))
		}
		switch {
		case p.Running():
		case unit[2] == "agent" && e.members()[name].GetNode().GetDraining():
			e.must(p.Start()) // it may leave before it is ready
		default:
			e.starts(p)
		}
	}
	return ""
}

// resolved waits until the leader no longer reports the cause.
func (p *problem) resolved() {
	p.e.Helper()
	p.e.until(p.GetCause()+" is resolved", func() error {
		status := p.e.status()
		remains := slices.ContainsFunc(status.GetFindings(), func(f *planev1.StatusFinding) bool {
			return f.GetCause() == p.GetCause()
		})
		return harness.Check(!remains && status.GetLeader() != "", "%q", status.GetReasons())
	})
	p.gone = true
}

// matchesIn returns the first group of each match in the files that a glob selects.
func matchesIn(t *testing.T, glob, pattern string) (out []string) {
	t.Helper()
	files, _ := filepath.Glob(glob) // a bad glob finds nothing, which fails below
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
			out = append(out, string(match[1]))
		}
	}
	if len(out) == 0 {
		t.Fatalf("nothing in %s matches %s", glob, pattern)
	}
	return out
}

// needRemedies are the causes that TestEveryCauseHasATestedRemedy has found.
var needRemedies []string

// withRemedyCheck runs the tests. If the full suite passes without a filter, the remedy of every cause must also have
// been followed.
type withRemedyCheck struct{ *testing.M }

func (m withRemedyCheck) Run() (code int) {
	isSet := func(name string) bool { return flag.Lookup(name).Value.String() != "" }
	if !need.FullSuite() || slices.ContainsFunc([]string{"test.run", "test.skip", "test.list"}, isSet) {
		return m.M.Run()
	}
	followed, err := remedy.Record(func() { code = m.M.Run() })
	if err == nil && code == 0 {
		err = remedy.CheckCoverage(needRemedies, followed)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "FAIL:", err)
		return 1
	}
	return code
}

// The causes are read from their declarations, so a new one cannot be left out of a list. This test finds a missing
// test early, in the source. withRemedyCheck verifies that the tests ran.
func TestEveryCauseHasATestedRemedy(t *testing.T) {
	// These drain blockers resolve automatically or wait on purpose, and status does not list them as problems.
	transient := []string{"not_reported", "ingress", "accepts_records", "quarantine", "auditing", "cutover",
		"leader", "no_statement", "unopened"}
	// These only select the remedy of disk_high.
	details := []string{"node_exempt", "nothing_to_move"}
	tested := matchesIn(t, "*_test.go", `\.problem\("(\w+)"`)
	// These need systemd, so "make hosts-test" follows their remedies.
	onHosts := matchesIn(t, "packages/crowded.sh", `status reports (\w+) until its command has run`)
	documented := matchesIn(t, "../../docs/health.md", "`(\\w+)`")
	for _, pkg := range []string{"internal/health", "controller/internal/report", "controller/internal/drain",
		"internal/reporttext", "planner"} {
		for _, cause := range matchesIn(t, "../../"+pkg+"/*.go", `\s(?:Cause|Reason)(?:\s+= |\()"(\w+)"`) {
			if slices.Contains(transient, cause) || slices.Contains(details, cause) {
				continue
			}
			if !slices.Contains(onHosts, cause) {
				needRemedies = append(needRemedies, cause)
			}
			if !slices.Contains(tested, cause) && !slices.Contains(onHosts, cause) {
				t.Errorf("no test follows the remedy for %s: use env.problem", cause)
			}
			if !slices.Contains(documented, cause) {
				t.Errorf("docs/health.md does not describe %s", cause)
			}
		}
	}
	for _, x := range remedy.Exceptions {
		for cause := range strings.FieldsSeq(x.Causes) {
			if !slices.Contains(tested, cause) || x.Why == "" {
				t.Errorf("the exception for %s is obsolete or states no reason", cause)
			}
		}
	}
	// No test reaches every branch of every finding, so also check the commands in the source. These ones are quoted
	// in a finding's text, or follow a move that needs no operator.
	asides := []string{
		"cluster members forget %s --dry-run", "cluster moves", "cluster moves -o wide",
	}
	for _, command := range matchesIn(t, "../../controller/internal/report/*.go", `"naradctl-plane ([a-z][^"]*)"`) {
		excepted := slices.ContainsFunc(remedy.Exceptions, func(x remedy.Exception) bool {
			return x.Command != "" && strings.HasPrefix(command, x.Command)
		})
		if remedy.Informs("naradctl-plane "+command) && !excepted && !slices.Contains(asides, command) {
			t.Errorf("package report suggests %q, which removes no cause", command)
		}
	}
}
