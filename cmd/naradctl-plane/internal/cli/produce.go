package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

const (
	// batchRecords and batchBytes bound one produce request, well under the API's 4 MiB.
	batchRecords = 500
	batchBytes   = 1 << 20
	// producePause is how long the input may be idle before a partial batch is sent.
	producePause = 10 * time.Millisecond
)

type produce struct {
	*app
	topic  string
	format string
	raw    bool
	lineFormat
}

func (a *app) produceCommand() *cobra.Command {
	p := &produce{app: a}
	cmd := &cobra.Command{
		Use:   "produce TOPIC [VALUE…]",
		Short: "Produce records from arguments or standard input",
		Long: `Produce one record per argument, or per line of standard input. When the command succeeds, every record is
synced to disk and will be delivered at least once. Input is sent as it arrives. Ctrl-C sends what was
already read, and then stops.

Records with the same key go to the same partition. Records without a key are spread over the partitions in
runs of up to 100. --key sets one key for all records; --key-separator splits each line into key and value.

Lines end with LF or CRLF, not with CR alone. An empty line is an empty record, but is skipped with
--key-separator or --format json. Input with a byte-order mark is converted to UTF-8 and sent without
the mark. --raw disables these conversions.

With --format json the input is a sequence of objects, one per line or pretty-printed, each with a "value"
and an optional "key". A string is sent as its text, and any other type as JSON. Use "valueBase64" and
"keyBase64" for binary data. The output of consume --format json is valid input.`,
		Example: `  naradctl-plane produce orders hello world
  naradctl-plane produce orders --key customer-7 '{"item":1}'
  naradctl-plane produce orders --key-separator : <orders.txt          # customer-7:{"item":1}
  naradctl-plane produce orders --format json <orders.jsonl            # {"key":"customer-7","value":{"item":1}}
  tail -f access.log | naradctl-plane produce requests`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := p.checkFlags(cmd, args[1:]); err != nil {
				return withCode(codeUsage, err)
			}
			p.topic = args[0]
			return p.run(cmd.Context(), args[1:], cmd.InOrStdin())
		},
	}
	a.clientFlags(cmd)
	f := cmd.Flags()
	f.StringVarP(&p.key, "key", "k", "", "key of all records")
	f.StringVar(&p.separator, "key-separator", "", "separator between key and value on each line, such as : or \\t")
	f.StringVar(&p.format, "format", "text",
		"input format: text (one value per line) or json (objects with key and value)")
	f.BoolVar(&p.raw, "raw", false, "send lines byte for byte, keeping carriage returns, byte-order mark and encoding")
	a.agentFlag(cmd)
	return cmd
}

// checkFlags validates the combination of flags and derives the input format.
func (p *produce) checkFlags(cmd *cobra.Command, values []string) (err error) {
	given := func(name string) bool { return cmd.Flags().Changed(name) }
	p.json = p.format == "json"
	switch {
	case p.format != "text" && !p.json:
		return fmt.Errorf("--format %q: must be text or json", p.format)
	case len(values) > 0 && (given("key-separator") || p.json || p.raw):
		return errors.New(
			"--key-separator, --format and --raw apply to standard input and cannot be combined with value arguments")
	case p.json && (given("key") || given("key-separator") || p.raw):
		return errors.New("--format json cannot be combined with --key, --key-separator or --raw")
	case given("key") && given("key-separator"):
		return errors.New("--key cannot be combined with --key-separator")
	case given("key-separator") && p.separator == "":
		return errors.New("--key-separator is empty")
	}
	if p.separator, err = unescape(p.separator); err != nil {
		return fmt.Errorf("--key-separator: %w", err)
	}
	return nil
}

func (p *produce) run(ctx context.Context, values []string, in io.Reader) error {
	ctx, stop := interruptible(ctx)
	defer stop()
	context.AfterFunc(ctx, stop) // a second Ctrl-C kills the process immediately
	total := &nodev1.ProduceResponse{}
	b := &batcher{send: func(batch []*nodev1.ProduceRecord) error {
		// Send the records that were read even after Ctrl-C.
		m, err := call(context.WithoutCancel(ctx), p.app, clients.Produce,
			&nodev1.ProduceRequest{Topic: p.topic, Records: batch})
		total.Accepted += m.GetAccepted()
		return err
	}}
	var err error
	for _, v := range values {
		if err = b.add(&nodev1.ProduceRecord{Key: []byte(p.key), Value: []byte(v)}); err != nil {
			break
		}
	}
	if len(values) == 0 {
		err = b.stream(ctx, func(fn func(*nodev1.ProduceRecord) error) error { return p.read(in, fn) })
	}
	if !b.failed {
		err = errors.Join(b.flush(), err) // send the records that precede an invalid one
	}
	switch {
	case err != nil && total.Accepted > 0:
		return fmt.Errorf("%s accepted, then: %w", plural(int(total.Accepted), "record"), err)
	case err != nil:
		return err
	}
	return p.print(total, func(w io.Writer) {
		cmdline.Fprintf(w, "accepted %s\n", plural(int(total.Accepted), "record"))
	})
}

// read calls fn with the record of each line of in.
func (p *produce) read(in io.Reader, fn func(*nodev1.ProduceRecord) error) error {
	if !p.raw {
		var mark string
		if in, mark = textfile.NewReader(in); mark != "" {
			cmdline.Fprintf(p.stderr,
				"standard input begins with a byte-order mark: it is read as %s, "+
					"and sent as UTF-8 without the mark (--raw sends the bytes as they are)\n", mark)
		}
	}
	if p.json {
		return eachJSONRecord(in, p.longest(), fn)
	}
	noted, notedReturn := p.raw, p.raw
	return eachLine(in, p.longest(), p.raw, func(number int, line []byte) error {
		if !noted && (!utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0) {
			noted = true
			cmdline.Fprintf(p.stderr,
				"line %d is not UTF-8 text and is sent unchanged (convert it with iconv, "+
					"or use --raw to hide this note)\n", number)
		}
		if !notedReturn && bytes.IndexByte(line, '\r') >= 0 {
			notedReturn = true
			cmdline.Fprintf(p.stderr, "line %d contains a carriage return and is sent as one record; %s, "+
				"or use --raw to hide this note\n", number, bareReturnAdvice)
		}
		r, err := p.record(line)
		if err != nil {
			return withCode(codeUsage, fmt.Errorf("line %d of standard input %w", number, err))
		}
		if r == nil {
			return nil
		}
		return fn(r)
	})
}

// stream batches the records from read until ctx ends, and flushes whenever the input pauses.
func (b *batcher) stream(ctx context.Context, read func(func(*nodev1.ProduceRecord) error) error) error {
	records, done := make(chan *nodev1.ProduceRecord, 16), make(chan struct{})
	defer close(done)
	ended := make(chan error, 1)
	go func() { // exits when done is closed; if blocked on input, with the process
		defer close(records)
		ended <- read(func(r *nodev1.ProduceRecord) error {
			select {
			case records <- r:
				return nil
			case <-done:
				return errStopped
			}
		})
	}()
	pause := time.NewTimer(time.Hour)
	defer pause.Stop()
	for {
		select {
		case r, more := <-records:
			if !more {
				return <-ended
			}
			if err := b.add(r); err != nil {
				return err
			}
			pause.Reset(producePause)
		case <-pause.C:
			if err := b.flush(); err != nil {
				return err
			}
		case <-ctx.Done():
			for range len(records) {
				if err := b.add(<-records); err != nil {
					return err
				}
			}
			return nil
		}
	}
}

var errStopped = errors.New("stopped")

// batcher groups records into requests.
type batcher struct {
	send  func([]*nodev1.ProduceRecord) error
	batch []*nodev1.ProduceRecord
	bytes int
	count int // records in all batches
	// failed is set after a failed request. No further batch is sent.
	failed bool
}

func (b *batcher) add(r *nodev1.ProduceRecord) error {
	size := len(r.GetKey()) + len(r.GetValue())
	if size > cluster.MaxRecordBytes || len(r.GetKey()) > cluster.MaxKeyBytes {
		return withCode(codeUsage,
			fmt.Errorf("record %d has %d bytes, %d of them its key; at most %d and %d are allowed",
				b.count+1, size, len(r.GetKey()), cluster.MaxRecordBytes, cluster.MaxKeyBytes))
	}
	if len(b.batch) == batchRecords || (len(b.batch) > 0 && b.bytes+size > batchBytes) {
		if err := b.flush(); err != nil {
			return err
		}
	}
	b.batch = append(b.batch, r)
	b.bytes += size
	b.count++
	return nil
}

func (b *batcher) flush() error {
	if len(b.batch) == 0 {
		return nil
	}
	err := b.send(b.batch)
	b.batch, b.bytes, b.failed = nil, 0, err != nil
	return err
}
