package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"go.yaml.in/yaml/v3"
	"golang.org/x/term"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// wide reports whether tables show every column.
func (a *app) wide() bool { return a.output == "wide" }

// more returns the cells if the output is wide, and otherwise none.
func (a *app) more(cells ...any) []any {
	if a.wide() {
		return cells
	}
	return nil
}

// print writes m in the format that -o selects. table renders the table formats.
func (a *app) print(m proto.Message, table func(w io.Writer)) error {
	switch a.output {
	case "json":
		return writeJSON(a.stdout, m)
	case "yaml":
		return writeYAML(a.stdout, m)
	}
	tw := tabwriter.NewWriter(a.stdout, 0, 0, gap, ' ', 0)
	if width := terminalWidth(a.stdout); width > 0 && !a.wide() {
		var all bytes.Buffer
		table(&all)
		_, _ = io.WriteString(tw, fit(all.String(), width)) // Flush returns the error
	} else {
		table(tw)
	}
	return tw.Flush()
}

// printFields is print for a result that is no API response.
func (a *app) printFields(fields map[string]any, table func(w io.Writer)) error {
	m, err := structpb.NewStruct(fields)
	if err != nil {
		return err
	}
	return a.print(m, table)
}

// byName returns a table's items in natural order, in which a2 precedes a10.
func byName[T any](items []T, name func(T) string) []T {
	return slices.SortedStableFunc(slices.Values(items), func(a, b T) int {
		return reporttext.CompareNames(name(a), name(b))
	})
}

// show makes an API call and prints the response with print.
func show[Q, R any](
	ctx context.Context, a *app, method func(clients, context.Context, *Q) (*R, error), req *Q,
	table func(io.Writer, *R),
) error {
	m, err := call(ctx, a, method, req)
	if err != nil {
		return err
	}
	return a.print(any(m).(proto.Message), func(w io.Writer) { table(w, m) })
}

// encode returns m as JSON with all fields, without the random spaces that protojson adds.
func encode(m proto.Message) ([]byte, error) {
	b, err := protojson.MarshalOptions{EmitUnpopulated: true}.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode the answer: %w", err)
	}
	var out bytes.Buffer
	if err := json.Compact(&out, b); err != nil {
		return nil, fmt.Errorf("encode the answer: %w", err)
	}
	return out.Bytes(), nil
}

func writeJSON(w io.Writer, m proto.Message) error {
	b, err := encode(m)
	if err != nil {
		return err
	}
	var out bytes.Buffer
	if err := json.Indent(&out, b, "", "  "); err != nil {
		return err
	}
	out.WriteByte('\n')
	_, err = out.WriteTo(w)
	return err
}

// streamed writes one message of a stream as a line of JSON or a YAML document. For table formats it writes nothing and
// returns false.
func (a *app) streamed(m proto.Message) (bool, error) {
	switch a.output {
	case "json":
		b, err := encode(m)
		if err == nil {
			_, err = a.stdout.Write(append(b, '\n'))
		}
		return true, err
	case "yaml":
		if _, err := io.WriteString(a.stdout, "---\n"); err != nil {
			return true, err
		}
		return true, writeYAML(a.stdout, m)
	}
	return false, nil
}

// writeYAML writes the JSON form as YAML, in the message's order of fields.
func writeYAML(w io.Writer, m proto.Message) error {
	b, err := encode(m)
	if err != nil {
		return err
	}
	var n yaml.Node
	if err := yaml.Unmarshal(b, &n); err != nil {
		return fmt.Errorf("encode the answer: %w", err)
	}
	blockStyle(&n)
	e := yaml.NewEncoder(w)
	e.SetIndent(2)
	if err := e.Encode(&n); err != nil {
		return err
	}
	return e.Close()
}

// blockStyle switches from JSON's flow style to block style. The encoder still quotes ambiguous strings.
func blockStyle(n *yaml.Node) {
	n.Style = 0
	for _, c := range n.Content {
		blockStyle(c)
	}
}

// row writes a table's row.
func row(w io.Writer, cells ...any) {
	text := make([]string, len(cells))
	for i, c := range cells {
		text[i] = orDash(fmt.Sprint(c))
	}
	cmdline.Fprintln(w, cmdline.Join(text, "\t"))
}

// size formats bytes in binary units.
func size(n uint64) string { return humanize.IBytes(n) }

// partitionName is topic/index, with the topic's id when its name is not known.
func partitionName(p *planev1.Partition) string {
	if p.GetTopic() == "" {
		return fmt.Sprintf("#%d/%d", p.GetTopicId(), p.GetIndex())
	}
	return fmt.Sprintf("%s/%d", p.GetTopic(), p.GetIndex())
}

// duration formats a rounded duration, or returns "" for nil.
func duration(d *durationpb.Duration) string {
	if d == nil {
		return ""
	}
	v := d.AsDuration()
	switch {
	case v >= time.Minute:
		return v.Round(time.Second).String()
	case v >= time.Second:
		return v.Round(100 * time.Millisecond).String()
	}
	return v.Round(10 * time.Microsecond).String()
}

// timestamp is RFC 3339 in UTC; empty when absent.
func timestamp(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return t.AsTime().UTC().Format(time.RFC3339)
}

// orDash returns s, or "-" if it is empty.
func orDash(s string) string { return cmp.Or(s, "-") }

// yes is "yes" or "-".
func yes(b bool) string {
	if b {
		return "yes"
	}
	return "-"
}

// enumWord turns NODE_STATUS_ALIVE into alive.
func enumWord(e fmt.Stringer, prefix string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(e.String(), prefix)), "_", " ")
}

func plural(n int, one string) string {
	if n == 1 {
		return fmt.Sprintf("%d %s", n, one)
	}
	return fmt.Sprintf("%d %ss", n, one)
}

// obstacles groups the partitions for which an operation failed by reason.
type obstacles []obstacle

// obstacle is one reason and its partitions, in order of occurrence.
type obstacle struct {
	why        string
	partitions []string
}

func (o *obstacles) add(partition, why string) {
	i := slices.IndexFunc(*o, func(x obstacle) bool { return x.why == why })
	if i < 0 {
		i = len(*o)
		*o = append(*o, obstacle{why: why})
	}
	(*o)[i].partitions = append((*o)[i].partitions, partition)
}

// String lists each reason once, with its first partitions.
func (o obstacles) String() string {
	var out []string
	for _, x := range o {
		named := strings.Join(x.partitions[:min(len(x.partitions), 3)], ", ")
		if more := len(x.partitions) - 3; more > 0 {
			named += fmt.Sprintf(" and %d more", more)
		}
		out = append(out, named+": "+x.why)
	}
	return strings.Join(out, "; ")
}

// A table that wraps is unreadable. To fit a narrow terminal, long cells are truncated first, and then the last
// columns, which matter least, are dropped. This does not apply to "-o wide" or to redirected output.

// narrowest is the minimum width of a truncated cell, and gap the space between columns.
const (
	narrowest = 24
	gap       = 2
)

// terminalWidth returns the terminal's width, or zero if w is not a terminal.
func terminalWidth(w io.Writer) int {
	f, ok := w.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return 0
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return width
}

// fit makes the tables in a text fit a width. A table is a run of lines with the same number of tabs.
func fit(text string, width int) string {
	if width <= 0 {
		return text
	}
	lines := strings.SplitAfter(text, "\n")
	for i := 0; i < len(lines); {
		cells := strings.Count(lines[i], "\t")
		end := i + 1
		for cells > 0 && end < len(lines) && strings.Count(lines[end], "\t") == cells {
			end++
		}
		if cells > 0 {
			fitTable(lines[i:end], width)
		}
		i = end
	}
	return strings.Join(lines, "")
}

func fitTable(lines []string, width int) {
	rows := make([][]string, len(lines))
	var widths []int
	for i, line := range lines {
		rows[i] = strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		widths = slices.Grow(widths, len(rows[i]))[:len(rows[i])]
		for k, cell := range rows[i] {
			widths[k] = max(widths[k], utf8.RuneCountInString(cell))
		}
	}
	for len(widths) > 1 {
		over := -width - gap
		for _, w := range widths {
			over += w + gap
		}
		if over <= 0 {
			break
		}
		k := slices.Index(widths, slices.Max(widths))
		if widths[k] > narrowest {
			widths[k] = max(narrowest, widths[k]-over)
		} else {
			widths = widths[:len(widths)-1]
		}
	}
	for i, row := range rows {
		row = row[:len(widths)]
		for k, cell := range row {
			if r := []rune(cell); len(r) > widths[k] {
				row[k] = string(r[:widths[k]-1]) + "…"
			}
		}
		lines[i] = strings.Join(row, "\t") + "\n"
	}
}
