package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const eventsLong = `Show the audit log. Each event is replicated atomically with its effect and is immutable. The log
keeps the newest 10000 events, and in addition the newest 5000 routine events: deleted copies, disk
relief, and nodes that restart, die or return.

The log covers node lifecycle, drains, settings (with old and new values), topics, placement rules,
controllers, manual moves, disk relief and forced promotions. For the planner's other moves see
"cluster moves --history". Refused commands are not recorded.

WHO is the leader, an agent or an operator. An operator is identified by the client certificate or,
without one, by the address and the client's unverified user name.`

type events struct {
	*app
	since, node string
	newest      uint32
	follow      bool
	// printed is the ID up to which a stream that has started again skips the events.
	printed uint64
}

func (a *app) eventsCommand() *cobra.Command {
	e := &events{app: a}
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show the audit log",
		Long:  eventsLong,
		Example: `  naradctl-plane cluster events --since 2h
  naradctl-plane cluster events --node node-3 --limit 1000
  naradctl-plane cluster events --since 2026-01-31T00:00:00Z -o json
  naradctl-plane cluster events --follow -o json | jq -r .kind`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			req := &planev1.ListEventsRequest{Node: e.node, Limit: e.newest}
			if e.since != "" {
				t, err := parseSince(e.since, time.Now())
				if err != nil {
					return withCode(codeUsage, err)
				}
				req.Since = timestamppb.New(t)
			}
			if e.follow {
				return e.runFollow(cmd.Context(), req)
			}
			return show(cmd.Context(), a, clients.ListEvents, req, e.table)
		},
	}
	f := cmd.Flags()
	f.StringVar(&e.since, "since", "", "only events since a duration ago, such as 2h, or since an RFC 3339 time")
	f.StringVar(&e.node, "node", "", "only events that involve this node")
	f.Uint32VarP(&e.newest, "limit", "n", 100, "number of events to show, newest last; at most 10000")
	f.BoolVarP(&e.follow, "follow", "f", false, "stream new events until interrupted, across leader changes")
	return cmd
}

// idleLimit is how long a stream may be silent before the CLI switches to another controller.
const idleLimit = 15 * time.Second

// parseSince parses a time, or a duration before now.
func parseSince(s string, now time.Time) (time.Time, error) {
	if d, err := config.ParseDuration(s); err == nil {
		if d < 0 {
			return time.Time{}, fmt.Errorf("--since %s: must not be negative; it is the time before now", s)
		}
		return now.Add(-d), nil
	}
	t, err := time.Parse(time.RFC3339, strings.ToUpper(s))
	if err != nil {
		return time.Time{}, fmt.Errorf("--since %q: is neither a duration such as 2h nor a time such as %s", s,
			now.UTC().Format(time.RFC3339))
	}
	return t, nil
}

func (e *events) table(w io.Writer, m *planev1.ListEventsResponse) {
	row(w, append([]any{"TIME", "WHO", "WHAT", "SUBJECT", "WHY", "RESULT"}, e.more("ID", "REVISION", "NODES")...)...)
	for _, v := range m.GetEvents() {
		row(w, e.cells(v)...)
	}
	if e.node != "" && len(m.GetEvents()) == 0 {
		cmdline.Fprintf(w, "no events for node %s\n", e.node)
	}
	if n := m.GetNewestId(); n > 0 {
		cmdline.Fprintf(w, "%d of %d retained events (limit %d)\n",
			len(m.GetEvents()), cmp.Or(uint64(m.GetRetained()), n-m.GetOldestId()+1), m.GetKeptLimit())
	}
}

func (e *events) cells(v *planev1.Event) []any {
	return append([]any{
		timestamp(v.GetAt()), wire.ActorFromProto(v.GetActor()).String(), enumWord(v.GetKind(), "EVENT_KIND_"),
		v.GetSubject(), v.GetReason(), v.GetResult(),
	}, e.more(v.GetId(), v.GetRevision(), strings.Join(v.GetNodes(), ","))...)
}

// runFollow prints the existing events and then streams new ones.
func (e *events) runFollow(ctx context.Context, req *planev1.ListEventsRequest) error {
	ctx, stop := e.watching(ctx, true)
	defer stop()
	m, err := call(ctx, e.app, clients.ListEvents, req)
	if err != nil {
		return err
	}
	for _, v := range m.GetEvents() {
		if err := e.show(v); err != nil {
			return err
		}
	}
	after, trouble := m.GetNewestId(), statusLog{w: e.stderr}
	for at := 0; ctx.Err() == nil; at++ {
		got := after
		err := e.stream(ctx, e.addrs[at%len(e.addrs)], &after)
		var gone *printError
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.As(err, &gone):
			return gone.err
		case cluster.ReasonOf(err) == cluster.ReasonRevisionCompacted:
			e.reportGap(ctx, after)
			after = 0
			continue
		case cluster.ReasonOf(err) == cluster.ReasonInvalid, cluster.ReasonOf(err) == cluster.ReasonForbidden:
			return err
		}
		if after > got {
			trouble.last = ""
		}
		trouble.say(fmt.Sprintf("waiting: %v", err))
		if !backoff.Sleep(ctx, pollInterval) {
			return nil
		}
	}
	return nil
}

// reportGap explains why a stream cannot resume after an event, and keeps the next stream from repeating events.
func (e *events) reportGap(ctx context.Context, after uint64) {
	// After an error, or in a cluster whose IDs are all lower, the next stream prints every retained event.
	later, _ := call(ctx, e.app, clients.ListEvents, &planev1.ListEventsRequest{AfterId: after})
	if e.printed = max(e.printed, after); later.GetNewestId() <= e.printed {
		e.printed = 0
	}
	for _, v := range later.GetEvents() {
		if v.GetKind() == planev1.EventKind_EVENT_KIND_CLUSTER_RESTORED {
			cmdline.Fprintln(e.stderr, "the controllers were restored, which has undone the events since their backup")
			return
		}
	}
	cmdline.Fprintf(e.stderr, "events after %d have been discarded; continuing with the oldest retained event\n", after)
}

// printError wraps a failure to write the output, which a retry cannot fix.
type printError struct{ err error }

func (e *printError) Error() string { return e.err.Error() }

// stream prints events from one controller until the stream ends, and advances *after.
func (e *events) stream(ctx context.Context, address string, after *uint64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// A connection whose packets are dropped reports no error; keep-alives come every few seconds.
	idle := time.AfterFunc(idleLimit, cancel)
	defer idle.Stop()
	one, err := e.connectOne(address)
	if err != nil {
		return err
	}
	defer one.Close()
	s, err := one.Cluster().WatchEvents(ctx, &planev1.WatchEventsRequest{AfterId: *after, Node: e.node})
	if err != nil {
		return wire.ErrorFromConnect(err)
	}
	defer func() { _ = s.Close() }() // Receive has already returned any error
	for {
		m, err := s.Receive()
		if err != nil {
			return wire.ErrorFromConnect(err)
		}
		idle.Reset(idleLimit)
		if v := m.GetEvent(); v.GetId() > e.printed {
			if err := e.show(v); err != nil {
				return &printError{err}
			}
		}
		*after = max(*after, m.GetId())
	}
}

func (e *events) show(v *planev1.Event) error {
	if done, err := e.streamed(v); done {
		return err
	}
	var b strings.Builder
	for i, c := range e.cells(v) {
		if i > 0 {
			b.WriteString("  ")
		}
		b.WriteString(orDash(cmdline.OneLine(fmt.Sprint(c))))
	}
	_, err := fmt.Fprintln(e.stdout, b.String())
	return err
}
