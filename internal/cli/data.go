package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// consumeWait is how long a consume waits for a first record.
const consumeWait = time.Second

type consume struct {
	*app
	topic, group string
	max          uint64
	follow, ack  bool
	visibility   time.Duration
	format       string
	line         recordFormat
}

func (a *app) consumeCommand() *cobra.Command {
	c := &consume{app: a}
	cmd := &cobra.Command{
		Use:   "consume TOPIC --group GROUP",
		Short: "Consume records of a group",
		Long: `Consume records of a group: what is there, or with --follow what comes. Each record is reserved for
the group for a while (--visibility) and comes again unless it is acknowledged (--ack). Delivery is at
least once; a move may deliver a record again, and never skips one.

Each line has partition, offset, key and value, with tabs between them. --format prints something else:
json, an object a line with key and value as text, or a text in which these stand for a record's parts:

  %v value   %k key   %p partition   %o offset   %t topic   %d time   %% a percent sign

-o json and -o yaml have the API's message, with key and value in base64.`,
		Example: `  naradctl-plane consume orders --group billing --ack
  naradctl-plane consume orders --group billing --follow --ack --format json | jq .value
  naradctl-plane consume orders --group billing --format %v          # values alone
  naradctl-plane consume orders --group billing --format '%k\t%v'
  naradctl-plane consume orders --group look --max 10        # they come again after 30 s`,
		RunE: func(cmd *cobra.Command, args []string) error {
			c.topic = args[0]
			if c.group == "" {
				return withCode(codeUsage, errors.New("--group must name the consumer group; it is created by its first consume"))
			}
			if c.format != "" {
				if a.output == "json" || a.output == "yaml" {
					return withCode(codeUsage, errors.New("--format and --output both say how records are printed: give one of them"))
				}
				var err error
				if c.line, err = parseRecordFormat(c.topic, c.format); err != nil {
					return withCode(codeUsage, err)
				}
			}
			return c.run(cmd.Context())
		},
	}
	a.clientFlags(cmd)
	f := cmd.Flags()
	f.StringVarP(&c.group, "group", "g", "", "consumer group")
	f.Uint64VarP(&c.max, "max", "n", 0, "stop after so many records; 0 is no limit")
	f.BoolVarP(&c.follow, "follow", "f", false, "wait for more until interrupted")
	f.BoolVar(&c.ack, "ack", false, "acknowledge what was printed")
	f.DurationVar(&c.visibility, "visibility", 30*time.Second, "how long records stay reserved")
	f.StringVar(&c.format, "format", "", "how a record is printed: json, or a text such as %v or '%k %v'")
	a.agentFlag(cmd)
	return cmd
}

func (c *consume) run(ctx context.Context) error {
	ctx, stop := c.watching(ctx, true)
	defer stop()
	var got uint64
	var again repeats
	for wait := consumeWait; ; {
		request := &nodev1.ConsumeRequest{
			Topic: c.topic, Group: c.group, MaxRecords: batchRecords,
			Wait: durationpb.New(wait), VisibilityTimeout: durationpb.New(c.visibility),
		}
		if c.max > 0 {
			request.MaxRecords = uint32(min(batchRecords, c.max-got))
		}
		m, err := call(ctx, c.app, clients.Consume, request)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		}
		over := len(m.GetRecords()) == 0
		if !c.ack && !c.follow {
			m.Records = again.drop(m.GetRecords())
			over = over || again.over()
		}
		if err := c.show(m); err != nil {
			return err
		}
		if err := c.confirm(ctx, m); err != nil {
			return err
		}
		got += uint64(len(m.GetRecords()))
		if got > 0 && !c.follow && len(m.GetUnavailable()) == 0 {
			wait = 0 // the owners are there, and what is left comes at once
		}
		if (c.max > 0 && got >= c.max) || (over && !c.follow) {
			c.unavailable(m)
			return nil
		}
	}
}

// repeats tells records that come again, since nobody acknowledges them, from those that are new.
type repeats struct {
	seen map[uint32]cluster.OffsetRanges // by partition
	// count is how many were seen, since how many came again after the last new one.
	count, since int
}

// drop returns the records that are new.
func (r *repeats) drop(records []*nodev1.ConsumedRecord) []*nodev1.ConsumedRecord {
	if r.seen == nil {
		r.seen = map[uint32]cluster.OffsetRanges{}
	}
	var out []*nodev1.ConsumedRecord
	for _, m := range records {
		seen, off := r.seen[m.GetPartition()], cluster.Offset(m.GetOffset())
		if seen.Has(off) {
			r.since++
			continue
		}
		r.seen[m.GetPartition()] = seen.Add(off)
		r.count, r.since = r.count+1, 0
		out = append(out, m)
	}
	return out
}

// over says that as many came again as there were: nothing new is left.
func (r *repeats) over() bool { return r.since > 0 && r.since >= r.count }

func (c *consume) show(m *nodev1.ConsumeResponse) error {
	for _, r := range m.GetRecords() {
		if c.line != nil {
			line, err := c.line(r)
			if err == nil {
				_, err = c.stdout.Write(line)
			}
			if err != nil {
				return err
			}
			continue
		}
		if done, err := c.streamed(r); done {
			if err != nil {
				return err
			}
			continue
		}
		if _, err := fmt.Fprintf(c.stdout, "%d\t%d\t%s\t%s\n", r.GetPartition(), r.GetOffset(), r.GetKey(), r.GetValue()); err != nil {
			return err
		}
	}
	return nil
}

// confirm acknowledges what was printed. A receipt that is refused is no failure: the record comes again.
func (c *consume) confirm(ctx context.Context, m *nodev1.ConsumeResponse) error {
	if !c.ack || len(m.GetRecords()) == 0 {
		return nil
	}
	req := &nodev1.AckRequest{Topic: c.topic}
	for _, r := range m.GetRecords() {
		req.Receipts = append(req.Receipts, r.GetReceipt())
	}
	// Records that were printed are acknowledged even when Ctrl-C came in between.
	res, err := call(context.WithoutCancel(ctx), c.app, clients.Ack, req)
	if err != nil {
		return fmt.Errorf("acknowledge %s (they may come again): %w", plural(len(req.Receipts), "record"), err)
	}
	refused := map[string]int{}
	for _, e := range res.GetErrors() {
		refused[e.GetReason()+": "+e.GetMessage()]++
	}
	for _, why := range slices.Sorted(maps.Keys(refused)) {
		fmt.Fprintf(c.stderr, "%s not acknowledged, and may come again: %s\n", plural(refused[why], "record"), why)
	}
	return nil
}

// unavailable reports partitions that were not asked, so that "nothing" is not mistaken for "empty".
func (c *consume) unavailable(m *nodev1.ConsumeResponse) {
	var away obstacles
	for _, s := range m.GetUnavailable() { // "orders/3: why"
		partition, why, _ := strings.Cut(s, ": ")
		away.add(partition, why)
	}
	if len(away) > 0 {
		fmt.Fprintf(c.stderr, "some partitions could not be asked: %s\n", away)
	}
}
