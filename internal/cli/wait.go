package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// interruptible returns a context that Ctrl-C or SIGTERM ends.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	return signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
}

// watching is limit for commands that an interrupt ends, too.
func (a *app) watching(ctx context.Context, waits bool) (context.Context, context.CancelFunc) {
	ctx, cancel := a.limit(ctx, waits)
	ctx, stop := interruptible(ctx)
	return ctx, func() { stop(); cancel() }
}

// pollInterval is how often commands that wait or follow ask again.
const pollInterval = 500 * time.Millisecond

// await asks again and again until ask says that it is done, also while there is no leader or nobody answers. When
// --timeout has passed or somebody interrupts, it returns what late says.
func (a *app) await(
	ctx context.Context, ask func(context.Context) (done bool, err error), late func(context.Context) error,
) error {
	ctx, stop := a.watching(ctx, true)
	defer stop()
	for {
		done, err := ask(ctx)
		switch {
		case done:
			return err
		case ctx.Err() == nil && err != nil && !transient(err):
			return err
		case !backoff.Sleep(ctx, pollInterval):
			return late(ctx)
		}
	}
}

// transient reports whether asking again may help: a leader is being elected, or nobody answered.
func transient(err error) bool {
	r := cluster.ReasonOf(err)
	return r == 0 || r == cluster.ReasonNoLeader || r == cluster.ReasonLimit
}

// progress shows how far something is that takes long: on a terminal as one line that is drawn anew, elsewhere as a
// line for each change. It is not safe for concurrent use.
type progress struct {
	news
	bar   *progressbar.ProgressBar
	total int64
}

// news prints lines with their time, each once until there is another.
type news struct {
	w    io.Writer
	last string
}

func (n *news) say(line string) {
	if line != n.last {
		n.last = line
		fmt.Fprintf(n.w, "%s  %s\n", time.Now().UTC().Format(time.RFC3339), line)
	}
}

func newProgress(w io.Writer) *progress {
	p := &progress{news: news{w: w}}
	if f, ok := w.(*os.File); ok && term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb" {
		p.bar = progressbar.NewOptions64(1, progressbar.OptionSetWriter(w), progressbar.OptionSetWidth(24),
			progressbar.OptionSetPredictTime(false), progressbar.OptionSetElapsedTime(false),
			progressbar.OptionFullWidth(), progressbar.OptionThrottle(0))
	}
	return p
}

// step says what is left, in bytes, and in a few words or in a whole line how things are. What is left may grow.
func (p *progress) step(left int64, words, line string) {
	if p.bar == nil {
		p.say(line)
		return
	}
	if left > p.total {
		p.total = left
		p.bar.ChangeMax64(max(1, left))
	}
	p.bar.Describe(words)
	_ = p.bar.Set64(p.total - left) // a terminal that can't be written to shows nothing
}

// waiting says that nothing is known for the moment.
func (p *progress) waiting(err error) {
	text := "waiting: " + err.Error()
	if p.bar == nil {
		p.say(text)
		return
	}
	p.bar.Describe(text)
}

// end leaves the terminal to what comes next.
func (p *progress) end() {
	if p.bar != nil {
		_ = p.bar.Clear()
	}
}
