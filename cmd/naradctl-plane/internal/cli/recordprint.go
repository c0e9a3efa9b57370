package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// recordPrinter prints the records of a topic for consume and peek.
type recordPrinter struct {
	*app
	topic  string
	format string
	line   recordFormat
}

func (p *recordPrinter) formatFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&p.format, "format", "", "record format: json, or a template such as %v or '%k %v'")
}

func (p *recordPrinter) parseFormat() (err error) {
	if p.format == "" {
		return nil
	}
	if p.output == "json" || p.output == "yaml" {
		return errors.New("--format cannot be combined with --output")
	}
	p.line, err = parseRecordFormat(p.topic, p.format)
	return err
}

func (p *recordPrinter) printRecord(r *nodev1.ConsumedRecord) error {
	if p.line != nil {
		line, err := p.line(r)
		if err == nil {
			_, err = p.stdout.Write(line)
		}
		return err
	}
	if done, err := p.streamed(r); done {
		return err
	}
	_, err := fmt.Fprintf(p.stdout, "%d\t%d\t%s\t%s\n", r.GetPartition(), r.GetOffset(), r.GetKey(), r.GetValue())
	return err
}

func (p *recordPrinter) reportLost(ranges []*nodev1.RecordRange) {
	p.reportRanges(ranges, "skipped, lost in a repair")
}

func (p *recordPrinter) reportRanges(ranges []*nodev1.RecordRange, what string) {
	for i, r := range ranges {
		name := cluster.FormatPartition(p.topic, r.GetPartition())
		cmdline.Fprintf(p.stderr, "%s: %s %s\n", name, describeRanges(ranges[i:i+1]), what)
	}
}
