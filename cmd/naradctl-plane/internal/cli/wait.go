package cli

import (
	"context"
	"io"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// interruptible returns a context that Ctrl-C or SIGTERM ends.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
}

// watching is like limit, but an interrupt also cancels the context.
func (a *app) watching(ctx context.Context, waits bool) (context.Context, context.CancelFunc) {
	ctx, cancel := a.limit(ctx, waits)
	ctx, stop := interruptible(ctx)
	return ctx, func() { stop(); cancel() }
}

// pollInterval is the polling interval of commands that wait or follow.
const pollInterval = 500 * time.Millisecond

// await polls ask until it reports done, and ignores transient errors. After --timeout or an interrupt it returns the
// result of late.
func (a *app) await(
	ctx context.Context, ask func(context.Context) (done bool, err error), late func(context.Context) error,
) error {
	return a.awaitFrom(ctx, pollInterval, ask, late)
}

// awaitFrom is await with a shorter first interval, which grows to pollInterval as a twentieth of the time waited.
func (a *app) awaitFrom(
	ctx context.Context, first time.Duration,
	ask func(context.Context) (done bool, err error), late func(context.Context) error,
) error {
	ctx, stop := a.watching(ctx, true)
	defer stop()
	for began := time.Now(); ; {
		done, err := ask(ctx)
		switch {
		case done:
			return err
		case ctx.Err() == nil && err != nil && !transient(err):
			return err
		case !backoff.Sleep(ctx, min(max(first, time.Since(began)/20), pollInterval)):
			return late(ctx)
		}
	}
}

// transient reports whether a retry may succeed: there is no leader, a limit was hit, or no server answered.
func transient(err error) bool {
	r := cluster.ReasonOf(err)
	return r == 0 || r == cluster.ReasonNoLeader || r == cluster.ReasonLimit
}

// figuresInterval is how often a stage is printed again with new values, such as the bytes copied.
const figuresInterval = 10 * time.Second

// progress displays a long operation: as a progress bar on a terminal, and otherwise as one line per change. It is not
// safe for concurrent use.
type progress struct {
	statusLog
	bar     *progressbar.ProgressBar
	total   int64
	printed map[string]printedStage // by the stage's text
	notices map[string]bool         // the current ones, without their numbers
	began   map[string]time.Time    // by the argument of lasts
}

// stage describes the current step of an operation. figures holds the values that change continuously, such as the
// bytes copied.
type stage struct{ text, figures string }

func (s stage) String() string {
	if s.figures == "" {
		return s.text
	}
	return s.text + " (" + s.figures + ")"
}

type printedStage struct {
	figures string
	at      time.Time
}

// statusLog prints timestamped lines and skips consecutive duplicates.
type statusLog struct {
	w    io.Writer
	last string
}

func (n *statusLog) say(line string) {
	if line != n.last {
		n.last = line
		cmdline.Fprintf(n.w, "%s  %s\n", time.Now().UTC().Format(time.RFC3339), line)
	}
}

func newProgress(w io.Writer) *progress {
	p := &progress{statusLog: statusLog{w: w}, printed: map[string]printedStage{}, began: map[string]time.Time{}}
	if f, ok := w.(*os.File); ok && term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb" {
		p.bar = progressbar.NewOptions64(1, progressbar.OptionSetWriter(w), progressbar.OptionSetWidth(24),
			progressbar.OptionSetPredictTime(false), progressbar.OptionSetElapsedTime(false),
			progressbar.OptionFullWidth(), progressbar.OptionThrottle(0))
	}
	return p
}

// step reports the current stage and the remaining bytes, which may grow.
func (p *progress) step(left int64, s stage) { p.steps(left, s, []stage{s}) }

// steps is step for an operation with several parts. The bar shows their summary. Without a bar, each stage is printed
// once, and again after figuresInterval if its figures have changed.
func (p *progress) steps(left int64, summary stage, parts []stage) {
	if p.bar == nil {
		for _, s := range parts {
			last, printed := p.printed[s.text]
			if !printed || last.figures != s.figures && time.Since(last.at) >= figuresInterval {
				p.printed[s.text] = printedStage{s.figures, time.Now()}
				p.say(s.String())
			}
		}
		return
	}
	if left > p.total {
		p.total = left
		p.bar.ChangeMax64(max(1, left))
	}
	p.bar.Describe(cmdline.OneLine(summary.String()))
	_ = p.bar.Set64(p.total - left) // a failed redraw is harmless
}

// explainAfter is how long an ordinary step may take before a command explains what the step waits for.
const explainAfter = 10 * time.Second

// lasts reports whether a step was first passed to lasts at least explainAfter ago.
func (p *progress) lasts(step string) bool {
	if p.began[step].IsZero() {
		p.began[step] = time.Now()
	}
	return time.Since(p.began[step]) >= explainAfter
}

// numbers matches counts, durations and ports, but not the digits in a name such as node-2.
var numbers = regexp.MustCompile(`[^\pL\d_-]\d[\w.]*`)

// notify takes all current notices, such as errors and blockers, and prints each new notice on a separate line. A
// notice in which only numbers have changed is not printed again.
func (p *progress) notify(notices ...string) {
	current := map[string]bool{}
	for _, text := range notices {
		subject, rest, _ := strings.Cut(text, ": ")
		key := subject + numbers.ReplaceAllString(" "+rest, "")
		if text != "" && !p.notices[key] && !current[key] {
			p.end()
			p.say(text)
		}
		current[key] = true
	}
	p.notices = current
}

// waiting reports that an error prevents progress updates for now.
func (p *progress) waiting(err error) {
	text := "waiting: " + err.Error()
	if p.bar == nil {
		clear(p.printed) // the next stage shows that the wait is over
		p.say(text)
		return
	}
	p.bar.Describe(cmdline.OneLine(text))
}

// end clears the progress bar.
func (p *progress) end() {
	if p.bar != nil {
		_ = p.bar.Clear()
	}
}
