package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
)

// Row is one line of the table. Against, Ratio and OK are nil when there is nothing to compare with, or no goal.
type Row struct {
	// Name describes the measurement. Unit applies to Value and Against.
	Name    string   `json:"row"`
	Value   float64  `json:"value"`
	Unit    string   `json:"unit"`
	Against *float64 `json:"against"`
	Ratio   *float64 `json:"ratio"`
	Goal    string   `json:"goal"`
	OK      *bool    `json:"ok"`
	// Note names the baseline and adds details.
	Note string `json:"note,omitempty"`
	// Load is the one-minute load average when the row was measured.
	Load float64 `json:"load"`
	// Skipped is set if nothing was measured; Note gives the reason.
	Skipped bool `json:"skipped,omitempty"`
}

// goal is a row's target.
type goal struct {
	text string
	met  func(Row) bool
}

var reported = goal{text: "reported"}

func ratioAtLeast(x float64) goal {
	return goal{fmt.Sprintf("ratio >= %g", x), func(r Row) bool { return r.Ratio != nil && *r.Ratio >= x }}
}

func ratioAtMost(x float64) goal {
	return goal{fmt.Sprintf("ratio <= %g", x), func(r Row) bool { return r.Ratio != nil && *r.Ratio <= x }}
}

func valueAtLeast(x float64) goal {
	return goal{fmt.Sprintf(">= %g", x), func(r Row) bool { return r.Value >= x }}
}

func valueAtMost(x float64) goal {
	return goal{fmt.Sprintf("<= %g", x), func(r Row) bool { return r.Value <= x }}
}

// row returns a row without a baseline.
func row(name string, value float64, unit string, g goal, note string) Row {
	r := Row{Name: name, Value: value, Unit: unit, Note: note}
	return r.judged(g)
}

// compared returns a row with a baseline.
func compared(name string, value, against float64, unit string, g goal, note string) Row {
	r := Row{Name: name, Value: value, Unit: unit, Against: &against, Note: note}
	if against != 0 {
		ratio := value / against
		r.Ratio = &ratio
	}
	return r.judged(g)
}

// against compares our median with a rival's. If the rival has no samples, the row has no baseline and gives the
// reason.
func against(name string, ours, theirs []float64, unit string, g goal, why, note string) Row {
	if len(theirs) == 0 {
		return row(name, median(ours), unit, reported, "not compared with "+why)
	}
	return compared(name, median(ours), median(theirs), unit, g, note+ratiosByRun(ours, theirs))
}

// ratiosByRun lists the ratio of each of several alternating runs, because a median hides how much the runs differ.
func ratiosByRun(ours, theirs []float64) string {
	if len(ours) < 2 || len(ours) != len(theirs) {
		return ""
	}
	text := "; by run:"
	for i := range ours {
		text += fmt.Sprintf(" %.2f", ours[i]/theirs[i])
	}
	return text
}

// skipped makes a row that was not measured.
func skipped(name, unit string, g goal, why string) Row {
	return Row{Name: name, Unit: unit, Goal: g.text, Note: "skipped: " + why, Skipped: true}
}

func (r Row) judged(g goal) Row {
	r.Goal = g.text
	if g.met != nil {
		ok := g.met(r)
		r.OK = &ok
	}
	return r
}

// verdict returns the table's result column.
func (r Row) verdict() string {
	switch {
	case r.Skipped:
		return "skipped"
	case r.OK == nil:
		return ""
	case *r.OK:
		return "ok"
	}
	return "MISSED"
}

// sink receives rows as they are measured.
type sink interface {
	add(r Row) error
	// end is called once, after the last row.
	end() error
}

// table prints each row immediately, in fixed-width columns, so that an interrupted run keeps its results.
type table struct {
	w            io.Writer
	rows, missed int
}

const columns = "%-62s %9s %9s  %-8s %7s  %-13s %-7s %5s  %s\n"

func (t *table) add(r Row) error {
	if t.rows == 0 {
		if _, err := fmt.Fprintf(t.w, columns, "row", "value", "against", "unit", "ratio", "goal", "", "load",
			"note"); err != nil {
			return err
		}
	}
	t.rows++
	if r.verdict() == "MISSED" {
		t.missed++
	}
	value := formatNumber(&r.Value)
	if r.Skipped {
		value = "-"
	}
	_, err := fmt.Fprintf(t.w, columns, r.Name, value, formatNumber(r.Against), r.Unit, formatNumber(r.Ratio), r.Goal,
		r.verdict(), fmt.Sprintf("%.1f", r.Load), r.Note)
	return err
}

func (t *table) end() error {
	_, err := fmt.Fprintf(t.w, "%d rows, %d goals missed\n", t.rows, t.missed)
	return err
}

// formatNumber formats a number with three significant digits, or nil as a dash.
func formatNumber(v *float64) string {
	switch {
	case v == nil:
		return "-"
	case *v == 0 || math.IsInf(*v, 0) || math.IsNaN(*v):
		return fmt.Sprint(*v)
	case math.Abs(*v) >= 100:
		return fmt.Sprintf("%.0f", *v)
	}
	digits := 2 - int(math.Floor(math.Log10(math.Abs(*v))))
	return fmt.Sprintf("%.*f", min(max(digits, 0), 6), *v)
}

// lines prints each row immediately as a line of JSON.
type lines struct{ enc *json.Encoder }

func (l lines) add(r Row) error { return l.enc.Encode(r) }

func (l lines) end() error { return nil }
