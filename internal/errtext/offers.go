package errtext

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// Offers collects the commands that the checks of one request offer. The released interfaces of stores and drivers
// return blockers and notes as strings, which cannot carry a command, so the commands travel in the context.
type Offers struct {
	mu    sync.Mutex
	lines []cmdline.Line
}

type offersKey struct{}

// WithOffers returns a context in which Report collects commands.
func WithOffers(ctx context.Context) (context.Context, *Offers) {
	o := &Offers{}
	return context.WithValue(ctx, offersKey{}, o), o
}

// Lines returns the reported lines that offer a command, each once.
func (o *Offers) Lines() []cmdline.Line {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.lines)
}

// Report returns a message as the text of a blocker or a note, and adds its commands to the context's Offers, if any.
func Report(ctx context.Context, m cmdline.Message) string {
	if o, ok := ctx.Value(offersKey{}).(*Offers); ok {
		o.mu.Lock()
		defer o.mu.Unlock()
		for _, line := range m.Lines() {
			line.Text = strings.TrimSuffix(line.Text, ":")
			known := slices.ContainsFunc(o.lines, func(other cmdline.Line) bool { return other.Text == line.Text })
			if len(line.Offers) > 0 && !known {
				o.lines = append(o.lines, line)
			}
		}
	}
	return m.Inline()
}
