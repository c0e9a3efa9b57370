package cluster_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// These tests replay the "console" blocks of the manual. A line that starts with "$ " is a command, one that starts
// with "# " is an event, and other lines are the expected output. A line "…" matches any omitted lines.

// player replays a document. Its functions are called in document order, from one goroutine.
type player struct {
	// command runs a command line and returns what it prints and its exit code.
	command func(line string) (out string, code int)
	// event performs an event and waits for its effect.
	event func(text string) error
	// again reports whether to rerun a read-only command whose output does not match yet. It waits before returning
	// true, and returns false after too many attempts. If nil, commands run once.
	again func(line string, attempt int) bool
	// passing matches transient lines, which are not compared. It may be nil.
	passing *regexp.Regexp
}

// mismatch is a command that did not print what the document says.
type mismatch struct {
	line          int
	command       string
	want, printed string
}

// Error implements error.
func (m mismatch) Error() string {
	return fmt.Sprintf("line %d: $ %s\nprinted\n%s\nthe document has\n%s", m.line, m.command, m.printed, m.want)
}

// playText replays a document. It returns the document with the actual output, and the mismatches that remain after
// normalization by stable. It stops at the first failed event.
func playText(doc string, r player) (now string, differs []mismatch, err error) {
	lines := strings.Split(doc, "\n")
	var out []string
	for i := 0; i < len(lines); {
		line := lines[i]
		out = append(out, line)
		i++
		if line != "```console" {
			continue
		}
		for i < len(lines) && lines[i] != "```" {
			line := lines[i]
			out = append(out, line)
			i++
			if text, ok := strings.CutPrefix(line, "# "); ok {
				if err := r.event(text); err != nil {
					return "", differs, fmt.Errorf("line %d: %s: %w", i, text, err)
				}
				continue
			}
			command, ok := strings.CutPrefix(line, "$ ")
			if !ok {
				if line == "" {
					continue
				}
				return "", differs, fmt.Errorf("line %d: %q is no command, event or output", i, line)
			}
			at := i
			var want []string
			for i < len(lines) && lines[i] != "```" && !strings.HasPrefix(lines[i], "$ ") &&
				!strings.HasPrefix(lines[i], "# ") {
				want = append(want, lines[i])
				i++
			}
			before := strings.Trim(strings.Join(want, "\n"), "\n")
			printed := r.run(command, before)
			if shown, same := r.compare(before, printed); same {
				printed = shown
			} else {
				differs = append(differs, mismatch{at, command, before, printed})
			}
			if printed != "" {
				out = append(out, strings.Split(printed, "\n")...)
			}
			// No blank line is needed after a command without output.
			if i < len(lines) && lines[i] != "```" && (printed != "" || len(want) > 0) {
				out = append(out, "")
			}
		}
	}
	return strings.Join(out, "\n"), differs, nil
}

func (r player) run(command, want string) string {
	for attempt := 1; ; attempt++ {
		text, code := r.command(command)
		printed := strings.Trim(trailing.ReplaceAllString(text, ""), "\n")
		if code != 0 {
			printed = strings.TrimLeft(printed+fmt.Sprintf("\n(exit code %d)", code), "\n")
		}
		if _, same := r.compare(want, printed); same || r.again == nil || !r.again(command, attempt) {
			return printed
		}
	}
}

// elided stands for any lines, or none.
const elided = "…"

// compare reports whether printed matches want, and returns printed without the lines that want elides.
func (r player) compare(want, printed string) (shown string, same bool) {
	lines, same := r.align(linesOf(want), linesOf(printed))
	return strings.Join(lines, "\n"), same
}

func linesOf(text string) []string {
	if text == "" {
		return nil
	}
	return strings.Split(text, "\n")
}

func (r player) align(want, printed []string) (shown []string, same bool) {
	switch {
	case len(want) > 0 && r.passes(want[0]):
		return r.align(want[1:], printed)
	case len(want) > 0 && want[0] == elided:
		for n := len(printed); n >= 0; n-- {
			if rest, same := r.align(want[1:], printed[n:]); same {
				return append([]string{elided}, rest...), true
			}
		}
		return nil, false
	case len(printed) > 0 && r.passes(printed[0]), len(want) > 0 && len(printed) > 0 &&
		stable(want[0]) == stable(printed[0]):
		if !r.passes(printed[0]) {
			want = want[1:]
		}
		rest, same := r.align(want, printed[1:])
		return append([]string{printed[0]}, rest...), same
	}
	return nil, len(want) == 0 && len(printed) == 0
}

// passes reports whether a line is transient.
func (r player) passes(line string) bool { return r.passing != nil && r.passing.MatchString(line) }

var (
	trailing = regexp.MustCompile(`(?m)[ \t]+$`)
	unstable = []struct {
		what *regexp.Regexp
		with string
	}{
		{regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z`), "TIME"},
		{regexp.MustCompile(`stat -c %m [^)]+`), "stat -c %m PATH"},
		{regexp.MustCompile(`\d+\.\d+\.\d+\.\d+(:\d+)?`), "ADDRESS"},
		{regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`), "ID"},
		{regexp.MustCompile(`[0-9a-f]{32,}`), "ID"},
		{regexp.MustCompile(`\d+(\.\d+)? ?([KMGT]i)?B(/s)?\b`), "SIZE"},
		{regexp.MustCompile(`\b\d+(\.\d+)? ?%`), "PERCENT"},
		{regexp.MustCompile(`\b(\d+(\.\d+)?(ns|µs|ms|s|m|h|d))+\b`), "DURATION"},
		{regexp.MustCompile(`\bterm \d+`), "TERM"},
		{regexp.MustCompile(`\b\d+ destinations? cop(y|ies) now`), "SOME copy now"},
		{regexp.MustCompile(`\d*\.\d+`), "NUMBER"},
		{regexp.MustCompile(`\d{2,}`), "NUMBER"},
		{regexp.MustCompile(`[ \t]+`), " "},
	}
)

// stable normalizes what varies between runs: times, addresses, ids, sizes, percentages, durations, terms, numbers of
// two or more digits, and column widths.
func stable(text string) string {
	for _, u := range unstable {
		text = u.what.ReplaceAllString(text, u.with)
	}
	return trailing.ReplaceAllString(text, "")
}

// play replays a page and compares the output. With -update it rewrites the page.
func play(t *testing.T, file string, r player) {
	t.Helper()
	doc, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	now, differs, err := playText(string(doc), r)
	if *update && now != "" {
		err = errors.Join(err, os.WriteFile(file, []byte(now), 0o644))
	} else {
		for _, m := range differs {
			t.Error(m)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestTranscriptReplay checks that playText reports real mismatches only, and returns the updated page.
func TestTranscriptReplay(t *testing.T) {
	const node = "1 node of 12.5 MiB at 10.0.0.1:7400"
	const page = "Some prose.\n\n```console\n$ count\n" + node + "\n\n# it breaks\n$ count\nnone\n…\nlast 1\n" +
		"(exit code 3)\n```\n\n```sh\n$ not run\n```\n"
	for name, c := range map[string]struct {
		before  string
		code    int
		after   string
		event   error
		differs int
	}{
		"the same":             {before: "1  node of 3 KiB at 10.0.0.2:80 \n", after: "none\nlast 1\n"},
		"another number":       {before: "2 nodes of 3 KiB at 10.0.0.2:80", after: "none\nlast 1", differs: 1},
		"another code":         {before: node, code: 1, after: "none\nlast 1", differs: 1},
		"more lines":           {before: node + "\nand more", after: "none\nlast 1", differs: 1},
		"lines that pass":      {before: "waits\nwaits still\n" + node, after: "none\nlast 1"},
		"lines are left out":   {before: node, after: "none\n\nmore\nlast 2\nlast 1"},
		"the last one is gone": {before: node, after: "none\nmore", differs: 1},
		"more behind the last": {before: node, after: "none\nlast 1\nmore", differs: 1},
		"an event fails":       {before: node, event: errors.New("not today")},
	} {
		printed, code := c.before, c.code
		now, differs, err := playText(page, player{
			command: func(string) (string, int) { return printed, code },
			event:   func(string) error { printed, code = c.after, 3; return c.event },
			passing: regexp.MustCompile("^waits"),
		})
		if !errors.Is(err, c.event) || len(differs) != c.differs {
			t.Errorf("%s: error %v, differs %v", name, err, differs)
		}
		if want := strings.Replace(page, node, strings.TrimSpace(c.before), 1); err == nil && c.differs == 0 &&
			now != want {
			t.Errorf("%s: the page is now %q, want %q", name, now, want)
		}
	}
}

// TestTutorial replays docs/tutorial.md in one shell. With -update it rewrites the page.
func TestTutorial(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	s := newShell(ctx, t)
	// Which of two nodes gets which partition follows from their sizes, which differ from run to run.
	passing := regexp.MustCompile(`^\d{4}-\S+Z  node-\d: |^orders/\d +node-3 |^revision `)
	play(t, "../../docs/tutorial.md", player{
		command: s.run, again: retryReadOnly, passing: passing,
		event: func(text string) error {
			until, known := map[string]string{
				"some seconds later": "naradctl-plane cluster status | grep '3 alive'",
				// Every node has reported its size.
				"a moment later":      "! naradctl-plane cluster members | grep ' 0 B '",
				"half a minute later": "naradctl-plane cluster status | grep '1 dead'",
			}[text]
			if !known {
				return errors.New("unknown event")
			}
			return harness.Poll(ctx, text, func() error {
				out, code := s.run(until)
				return harness.Check(code == 0, "%s", out)
			})
		},
	})
}

// TestReadmeFirstRun replays the README's transcript. It starts the daemons itself, because "dev" takes fixed ports.
func TestReadmeFirstRun(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	s := newShell(ctx, t)
	s.run("naradctl-plane controller --name ctl-1 --data-dir ctl-1 >ctl-1.log 2>&1 &")
	for i := 1; i <= 3; i++ {
		s.run(fmt.Sprintf("naradctl-plane agent --node-id node-%d --listen 127.0.0.1:750%[1]d --data-dir node-%[1]d "+
			">node-%[1]d.log 2>&1 &", i))
	}
	if err := harness.Poll(ctx, "three nodes", func() error {
		out, _ := s.run("naradctl-plane cluster status")
		return harness.Check(strings.Contains(out, "3 alive"), "%s", out)
	}); err != nil {
		t.Fatal(err)
	}
	s.run("naradctl-plane cluster settings set high_disk_percent=100") // as dev does
	// The stages that a poll sees, and the moves, depend on timing.
	passing := regexp.MustCompile(`^\d{4}-\S+Z  (node-3: |orders/)|^\d+ of \d+ retained moves`)
	play(t, "../../README.md", player{
		command: s.run, passing: passing,
		event: func(text string) error {
			if text != "ten seconds later" {
				return errors.New("unknown event")
			}
			return harness.Poll(ctx, "the rebalance", func() error {
				out, _ := s.run("naradctl-plane cluster moves --history")
				return harness.Check(strings.Contains(out, "rebalance: "), "%s", out)
			})
		},
	})
}

// shell is a single bash process, so that the working directory and background jobs persist between commands.
type shell struct {
	*testing.T
	in    io.Writer
	out   *bufio.Reader
	ports *strings.Replacer
}

// newShell starts a shell with the binary on its PATH. Its daemons use free ports and shorter failure detection.
func newShell(ctx context.Context, t *testing.T) *shell {
	t.Helper()
	var ports []string
	for _, documented := range []string{"7400", "7501", "7502", "7503", "7504"} {
		ports = append(ports, "127.0.0.1:"+documented, harness.FreeAddress())
	}
	cmd := exec.CommandContext(ctx, "bash")
	cmd.Env = append(os.Environ(),
		"NARADPLANE_ADDR="+ports[1], "NARADPLANE_CONTROLLER_LISTEN="+ports[1], "NARADPLANE_AGENT_CONTROLLERS="+ports[1],
		"NARADPLANE_CONTROLLER_LEASE_TTL=3s", "NARADPLANE_CONTROLLER_DEAD_AFTER=8s",
		"NARADPLANE_AGENT_HEARTBEAT_INTERVAL=500ms")
	return startShell(t, cmd, ports...)
}

// startShell starts cmd, which runs bash, in a new directory and with the binary on its PATH. ports lists pairs of a
// documented address and the address that replaces it.
func startShell(t *testing.T, cmd *exec.Cmd, ports ...string) *shell {
	t.Helper()
	dir := t.TempDir()
	if err := os.Symlink(binaries.release, filepath.Join(dir, "naradctl-plane")); err != nil {
		t.Fatal(err)
	}
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	// A killed shell would not run its exit trap, and would leave the daemons running.
	cmd.Cancel, cmd.WaitDelay = in.Close, 30*time.Second
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s := &shell{t, in, bufio.NewReader(out), strings.NewReplacer(ports...)}
	// Enable job control, as in a terminal, and kill the jobs when the shell exits at the end of its input.
	s.run(`set -m; exec 2>&1; trap 'kill -9 $(jobs -p) 2>/dev/null; wait' EXIT`)
	t.Cleanup(func() {
		in.Close()
		_ = cmd.Wait() // it has the exit code of the last line
	})
	return s
}

// killed matches the shell's asynchronous notice about a killed job.
var killed = regexp.MustCompile(`(?m)^.*line \d+: +\d+ Killed .*\n`)

// run runs a command line and returns its output and exit code.
func (s *shell) run(line string) (string, int) {
	const end = "\x04"
	fmt.Fprintf(s.in, "%s\nprintf '\\004%%d\\n' $?\n", s.ports.Replace(line))
	text, err := s.out.ReadString(end[0])
	var code int
	if _, scanErr := fmt.Fscanln(s.out, &code); err != nil || scanErr != nil {
		s.Fatalf("$ %s: the shell has ended: %v\n%s", line, err, text)
	}
	return killed.ReplaceAllString(strings.TrimSuffix(text, end), ""), code
}
