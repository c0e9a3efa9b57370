package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// peekPage is the number of records requested at a time.
const peekPage = 10_000

type peek struct {
	recordPrinter
	partitions []int
	offset     int64
	since      string
	time       *timestamppb.Timestamp
	max        uint64

	printed uint64
	// partitionCount is the topic's number of partitions, as far as it is known.
	partitionCount int
	problems       obstacles
}

func (a *app) topicPeekCommand() *cobra.Command {
	p := &peek{recordPrinter: recordPrinter{app: a}, partitionCount: 1}
	cmd := &cobra.Command{
		Use: "peek TOPIC", SuggestFor: []string{"read", "cat", "tail"},
		Short: "Print records without consuming them",
		Long: `Print a topic's records, partition by partition, without a consumer group. Nothing is reserved or
acknowledged. Reading starts at each partition's oldest record, or at --offset or --since, and stops at its
current end. The output formats are those of consume.

If some records cannot be read, the command prints the others and exits with code 1.`,
		Example: `  naradctl-plane topic peek orders --max 10
  naradctl-plane topic peek orders --partition 3 --offset 1234 --max 1
  naradctl-plane topic peek orders --offset -5             # the last five of each partition
  naradctl-plane topic peek orders --since 15m --format json`,
		RunE: func(cmd *cobra.Command, args []string) error {
			p.topic = args[0]
			if err := p.checkFlags(cmd); err != nil {
				return withCode(codeUsage, err)
			}
			return p.run(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.IntSliceVarP(&p.partitions, "partition", "p", nil, "read only these partitions, such as 0,3")
	f.Int64Var(&p.offset, "offset", 0, "first offset; a negative number counts back from the end")
	f.StringVar(&p.since, "since", "", "start at a time in RFC 3339, or a duration ago, such as 2h")
	f.Uint64VarP(&p.max, "max", "n", 0, "stop after this many records; 0 means no limit")
	p.formatFlag(cmd)
	a.agentFlag(cmd)
	return cmd
}

func (p *peek) checkFlags(cmd *cobra.Command) error {
	for n, i := range p.partitions {
		if i < 0 || i >= cluster.MaxPartitions {
			return fmt.Errorf("--partition %d: there is no such partition", i)
		}
		if slices.Contains(p.partitions[:n], i) {
			return fmt.Errorf("--partition %d is given twice", i)
		}
	}
	if cmd.Flags().Changed("since") {
		if cmd.Flags().Changed("offset") {
			return errors.New("--offset cannot be combined with --since")
		}
		t, err := parseSince(p.since, time.Now())
		if err != nil {
			return err
		}
		p.time = timestamppb.New(t)
	}
	return p.parseFormat()
}

func (p *peek) done() bool { return p.max > 0 && p.printed >= p.max }

// indexes yields the partitions to read. The first response tells how many the topic has.
func (p *peek) indexes(yield func(int) bool) {
	if len(p.partitions) > 0 {
		slices.Values(p.partitions)(yield)
		return
	}
	for i := 0; i < p.partitionCount && yield(i); i++ {
	}
}

func (p *peek) run(ctx context.Context) error {
	for i := range p.indexes {
		err := p.read(ctx, uint32(i))
		switch reason := cluster.ReasonOf(err); {
		case reason == cluster.ReasonBlocked || reason == cluster.ReasonNoLeader:
			p.problems.add(cluster.FormatPartition(p.topic, uint32(i)), err.Error())
			if i == 0 && p.countPartitions(ctx) != nil {
				return err
			}
		case err != nil:
			return err
		}
	}
	if len(p.problems) > 0 {
		return fmt.Errorf("the read is incomplete: %s", p.problems)
	}
	return nil
}

// countPartitions sets partitionCount from the controllers. It is needed if the first partition gave no response.
func (p *peek) countPartitions(ctx context.Context) error {
	m, err := call(ctx, p.app, clients.DescribeTopic, &planev1.DescribeTopicRequest{Name: p.topic})
	p.partitionCount = int(m.GetTopic().GetPartitions())
	return err
}

// read prints one partition up to the end that it had at the first request.
func (p *peek) read(ctx context.Context, index uint32) error {
	name := cluster.FormatPartition(p.topic, index)
	req := &nodev1.PeekRequest{Topic: p.topic, Partition: index, Offset: p.offset, Time: p.time, MaxRecords: peekPage}
	var end uint64
	var lost []*nodev1.RecordRange
	defer func() { p.reportLost(lost) }()
	for first := true; !p.done(); first = false {
		if p.max > 0 && len(lost) == 0 {
			req.MaxRecords = uint32(min(peekPage, p.max-p.printed))
		}
		m, err := call(ctx, p.app, clients.Peek, req)
		if err != nil {
			return err
		}
		if first {
			end, p.partitionCount = m.GetEndOffset(), int(m.GetPartitions())
			if from := uint64(p.offset); p.offset > 0 && (from < m.GetStartOffset() || from >= end) {
				cmdline.Fprintf(p.stderr, "%s has no offset %d: it starts at %d and ends before %d\n",
					name, from, m.GetStartOffset(), end)
			}
		}
		for _, r := range m.GetRecords() {
			if r.GetOffset() >= end || p.done() {
				return nil
			}
			if err := p.printRecord(r); err != nil {
				return err
			}
			p.printed++
		}
		if len(m.GetDamaged()) > 0 {
			p.problems.add(name, fmt.Sprintf("%s damaged; run %q", describeRanges(m.GetDamaged()),
				cmdline.PartitionRepair.With(name)))
		}
		lost = append(lost, m.GetLost()...)
		if len(m.GetRecords())+len(m.GetDamaged())+len(m.GetLost()) == 0 {
			return nil
		}
		req.Offset, req.Time, req.MaxRecords = int64(m.GetNextOffset()), nil, peekPage
	}
	return nil
}
