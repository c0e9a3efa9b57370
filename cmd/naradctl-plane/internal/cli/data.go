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
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// consumeWait is how long a consume waits for a first record.
const consumeWait = time.Second

// idleWait replaces consumeWait while --follow has nothing to print or report. Each poll costs requests to every owner.
const idleWait = 25 * time.Second

// followWarningAfter keeps --follow quiet about the brief unavailability of a move or restart.
const followWarningAfter = 10 * time.Second

type consume struct {
	recordPrinter
	group       string
	max         uint64
	follow, ack bool
	visibility  time.Duration

	printed uint64
	// waitingSince is when the present wait for withheld records began.
	waitingSince time.Time
	// disrupted means that an owner did not answer at some point, so reserved records may be undelivered.
	disrupted bool
	// warning is the last warning printed with --follow.
	warning string
}

func (a *app) consumeCommand() *cobra.Command {
	c := &consume{recordPrinter: recordPrinter{app: a}}
	cmd := &cobra.Command{
		Use:   "consume TOPIC --group GROUP",
		Short: "Consume records as a member of a consumer group",
		Long: `Print the records that a consumer group has not acknowledged, and with --follow wait for more. Each record
is reserved for --visibility, and is delivered again unless it is acknowledged with --ack. Delivery is at
least once: a move may repeat a record, but never skips one.

If a partition is damaged, or stays unavailable for --timeout, the command prints the other records, names
the partition and exits with code 1.

Each line has the partition, offset, key and value, separated by tabs. --format json prints one object per
line, with key and value as text. Any other --format is a template:

  %v value   %k key   %p partition   %o offset   %t topic   %d time   %c delivery count   %% percent sign

-o json and -o yaml print the API message, with key and value in base64.`,
		Example: `  naradctl-plane consume orders --group billing --ack
  naradctl-plane consume orders --group billing --follow --ack --format json | jq .value
  naradctl-plane consume orders --group billing --format %v          # values only
  naradctl-plane consume orders --group billing --format '%k\t%v'
  naradctl-plane consume orders --group look --max 10        # delivered again after 30 s`,
		RunE: func(cmd *cobra.Command, args []string) error {
			c.topic = args[0]
			if c.group == "" {
				return withCode(codeUsage,
					errors.New("--group must name the consumer group; it is created by its first consume"))
			}
			if err := c.parseFormat(); err != nil {
				return withCode(codeUsage, err)
			}
			return c.run(cmd.Context())
		},
	}
	a.clientFlags(cmd)
	f := cmd.Flags()
	f.StringVarP(&c.group, "group", "g", "", "consumer group")
	f.Uint64VarP(&c.max, "max", "n", 0, "stop after this many records; 0 means no limit")
	f.BoolVarP(&c.follow, "follow", "f", false, "wait for more until interrupted")
	f.BoolVar(&c.ack, "ack", false, "acknowledge the printed records")
	f.DurationVar(&c.visibility, "visibility", 30*time.Second, "how long records stay reserved")
	c.formatFlag(cmd)
	a.agentFlag(cmd)
	return cmd
}

func (c *consume) run(ctx context.Context) error {
	ctx, stop := c.watching(ctx, true)
	defer stop()
	var last *nodev1.ConsumeResponse
	var again redeliveryFilter
	for wait := consumeWait; ; {
		request := &nodev1.ConsumeRequest{
			Topic: c.topic, Group: c.group, MaxRecords: batchRecords,
			Wait: durationpb.New(wait), VisibilityTimeout: durationpb.New(c.visibility),
		}
		if c.max > 0 {
			request.MaxRecords = uint32(min(batchRecords, c.max-c.printed))
		}
		m, err := callWithin(ctx, c.app, c.timeout+max(wait-consumeWait, 0), clients.Consume, request)
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded) && !c.follow:
			if last == nil && err != nil {
				return err
			}
			cmdline.Fprintln(c.stderr, "stopped by --timeout; more records may remain")
			return c.incomplete(last)
		case ctx.Err() != nil:
			return nil
		case err != nil && wait == idleWait:
			// A failover restarts the wait, which may then outlast the timeout. A real failure recurs in a short poll.
			wait = consumeWait
			continue
		case err != nil:
			return err
		}
		last = m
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
		c.disrupted = c.disrupted || mayRecover(m)
		switch {
		case c.max > 0 && c.printed >= c.max:
			c.warn(m)
			return nil
		case c.follow:
			c.warn(m)
			wait = followWait(m)
		case !over:
			wait, c.waitingSince = 0, time.Time{}
		case c.keepWaiting(m):
			wait = consumeWait
		default:
			return c.incomplete(m)
		}
	}
}

// followWait returns how long the next poll of --follow may wait: consumeWait if the last response had records or
// unavailable partitions, and otherwise idleWait.
func followWait(m *nodev1.ConsumeResponse) time.Duration {
	if len(m.GetRecords()) > 0 || len(m.GetUnavailable()) > 0 {
		return consumeWait
	}
	return idleWait
}

// mayRecover reports whether a partition is unavailable for a reason other than damage.
func mayRecover(m *nodev1.ConsumeResponse) bool {
	damaged := map[uint32]bool{}
	for _, r := range m.GetDamaged() {
		damaged[r.GetPartition()] = true
	}
	return len(m.GetUnavailable()) > len(damaged)
}

// reservedElsewhere returns how many of the group's reserved records this command has not printed.
func (c *consume) reservedElsewhere(m *nodev1.ConsumeResponse) int {
	if c.ack {
		return int(m.GetReserved())
	}
	return int(m.GetReserved() - min(m.GetReserved(), c.printed))
}

// keepWaiting reports whether to ask again after an empty response, because withheld records may still arrive.
func (c *consume) keepWaiting(m *nodev1.ConsumeResponse) bool {
	if !mayRecover(m) && c.reservedElsewhere(m) == 0 {
		return false
	}
	if c.waitingSince.IsZero() {
		c.waitingSince = time.Now()
		return true
	}
	return c.disrupted && time.Since(c.waitingSince) < c.timeout
}

// incomplete prints the damaged and the reserved records that the last response withheld. It returns an error only if a
// partition was unavailable.
func (c *consume) incomplete(m *nodev1.ConsumeResponse) error {
	c.reportRanges(m.GetDamaged(), "damaged")
	if n := c.reservedElsewhere(m); n > 0 {
		cmdline.Fprintf(c.stderr,
			"%s not printed: reserved by another consumer of the group or by an interrupted request, "+
				"until acknowledged or the visibility timeout ends\n", plural(n, "record"))
	}
	if len(m.GetUnavailable()) > 0 {
		return fmt.Errorf("the read is incomplete: %s", describeUnavailable(m))
	}
	return nil
}

// warn reports unavailable partitions whenever they change.
func (c *consume) warn(m *nodev1.ConsumeResponse) {
	text := describeUnavailable(m)
	if c.follow && text != "" && len(m.GetDamaged()) == 0 {
		if c.waitingSince.IsZero() {
			c.waitingSince = time.Now()
		}
		if time.Since(c.waitingSince) < followWarningAfter {
			return
		}
	} else {
		c.waitingSince = time.Time{}
	}
	if text != "" && text != c.warning {
		cmdline.Fprintf(c.stderr, "some partitions are unavailable: %s\n", text)
	}
	if text != "" || len(m.GetRecords()) == 0 { // a response with records may not cover every owner
		c.warning = text
	}
}

// redeliveryFilter distinguishes new records from redeliveries of unacknowledged ones.
type redeliveryFilter struct {
	seen map[uint32]cluster.OffsetRanges // by partition
	// count is the number of distinct records, and since the number of repeats after the last new one.
	count, since int
}

// drop filters out the repeats and returns the new records.
func (r *redeliveryFilter) drop(records []*nodev1.ConsumedRecord) []*nodev1.ConsumedRecord {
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

// over reports whether a full cycle of repeats has passed, so that no new record is left.
func (r *redeliveryFilter) over() bool { return r.since > 0 && r.since >= r.count }

func (c *consume) show(m *nodev1.ConsumeResponse) error {
	c.reportLost(m.GetLost())
	for _, r := range m.GetRecords() {
		if err := c.printRecord(r); err != nil {
			return err
		}
		c.printed++
	}
	return nil
}

// confirm acknowledges the printed records. A refused receipt is not an error: the record is redelivered.
func (c *consume) confirm(ctx context.Context, m *nodev1.ConsumeResponse) error {
	if !c.ack || len(m.GetRecords()) == 0 {
		return nil
	}
	req := &nodev1.AckRequest{Topic: c.topic}
	for _, r := range m.GetRecords() {
		req.Receipts = append(req.Receipts, r.GetReceipt())
	}
	// Acknowledge printed records even after Ctrl-C.
	res, err := call(context.WithoutCancel(ctx), c.app, clients.Ack, req)
	if err != nil {
		return fmt.Errorf("acknowledge %s (they may be delivered again): %w", plural(len(req.Receipts), "record"), err)
	}
	refused := map[string]int{}
	for _, e := range res.GetErrors() {
		refused[e.GetReason()+": "+e.GetMessage()]++
	}
	for _, why := range slices.Sorted(maps.Keys(refused)) {
		cmdline.Fprintf(c.stderr, "%s not acknowledged, and may be delivered again: %s\n",
			plural(refused[why], "record"), why)
	}
	return nil
}

func describeUnavailable(m *nodev1.ConsumeResponse) string {
	var unavailable obstacles
	for _, s := range m.GetUnavailable() { // "orders/3: cause"
		partition, cause, _ := strings.Cut(s, ": ")
		unavailable.add(partition, cause)
	}
	return unavailable.String()
}
