package cmdline

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// OneLine escapes the characters with which text could start a line, control a terminal or reverse what follows, and
// bytes that are not UTF-8. Applying it twice changes nothing further.
func OneLine(text string) string {
	var b strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError && size == 1 || unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control) {
			b.WriteString(strings.Trim(strconv.QuoteToASCII(text[:size]), `"`))
		} else {
			b.WriteRune(r)
		}
		text = text[size:]
	}
	return b.String()
}

// Message is text for an operator, with the commands that it offers. Only a format can break its lines, and only Offer
// can add a command, so text from a host, a driver or a user can do neither. The zero value is empty.
type Message struct {
	// text has an offerMark for each of offers.
	text   string
	offers []Offered
}

// offerMark cannot come from an argument, because OneLine escapes it.
const offerMark = "\x00"

// Offered is a sequence of commands in a Message. Effect is empty if they are safe to run unread.
type Offered struct {
	Effect   string
	Commands []Command
}

// Offer returns a message that offers commands to an operator. Pass the message to this package's Sprintf, Errorf or
// Fprintf, which print the commands below the current line. Package fmt would flatten the offer to plain text.
//
// Commands without an effect are printed as "run:" lines, which operators and scripts run unread. A command that moves
// or deletes data, or interrupts a service, must state that as its effect, and is then a "choice:" line.
func Offer(effect string, commands ...Command) Message {
	return Message{offerMark, []Offered{{OneLine(Describe(effect, All(commands...))), commands}}}
}

// Sprintf is like fmt.Sprintf, but applies OneLine to each argument. A Message keeps its lines and its commands, also
// inside an error. The format must be the product's own text.
func Sprintf(format string, args ...any) Message {
	if false {
		_ = fmt.Sprintf(format, args...) // lets vet check the callers
	}
	return compose(format, args)
}

func compose(format string, args []any) (m Message) {
	escaped := slices.Clone(args)
	for i, arg := range args {
		if _, mayBeWidth := arg.(int); !mayBeWidth {
			escaped[i] = argument{arg, &m.offers}
		}
	}
	m.text = fmt.Errorf(format, escaped...).Error()
	return m
}

// argument formats a value for a Message, and adds the value's offers to those of the Message.
type argument struct {
	value  any
	offers *[]Offered
}

// Error makes the argument acceptable to %w.
func (a argument) Error() string { return fmt.Sprint(a.value) }

// Format implements fmt.Formatter.
func (a argument) Format(f fmt.State, verb rune) {
	m, isMessage := a.value.(Message)
	if err, ok := a.value.(error); ok && verb != 'q' {
		m = messageOf(err)
	} else if !isMessage {
		m.text = OneLine(fmt.Sprintf(fmt.FormatString(f, verb), a.value))
	}
	*a.offers = append(*a.offers, m.offers...)
	fmt.Fprint(f, m.text)
}

// Fprintf writes the result of Sprintf.
func Fprintf(w io.Writer, format string, args ...any) { fmt.Fprint(w, Sprintf(format, args...)) }

// Fprintln is like fmt.Fprintln, but treats its arguments as Sprintf does.
func Fprintln(w io.Writer, args ...any) {
	fmt.Fprintln(w, compose(strings.TrimSpace(strings.Repeat("%v ", len(args))), args))
}

// Join concatenates items, each treated as by Sprintf. The separator must be the product's own text.
func Join[T any](items []T, separator string) (m Message) {
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = fmt.Sprint(argument{item, &m.offers})
	}
	m.text = strings.Join(texts, separator)
	return m
}

// Line is a line of a Message, and the commands that are printed below it.
type Line struct {
	Text   string
	Offers []Offered
}

// offerLabel matches a line of text that would look like a part of an offer.
var offerLabel = regexp.MustCompile(`^([\s\pZ\p{Cf}]*)(run|choice|effect):`)

// Lines returns at least one line.
func (m Message) Lines() (lines []Line) {
	for text := range strings.SplitSeq(m.text, "\n") {
		n := min(strings.Count(text, offerMark), len(m.offers))
		text = offerLabel.ReplaceAllString(strings.ReplaceAll(text, offerMark, ""), `$1"$2":`)
		lines, m.offers = append(lines, Line{text, m.offers[:n]}), m.offers[n:]
	}
	return lines
}

// String renders the message for a terminal. Each command is a line of its own, ready to paste.
func (m Message) String() string {
	var out []string
	for _, line := range m.Lines() {
		out = append(out, line.Text)
		for _, offer := range line.Offers {
			label := "run"
			if offer.Effect != "" {
				out, label = append(out, "  effect: "+offer.Effect), "choice"
			}
			for _, c := range offer.Commands {
				out = append(out, "  "+label+": "+c.String())
			}
		}
	}
	return strings.Join(out, "\n")
}

// Inline renders the message on one line, for a field that holds only text. It quotes the commands without offering
// them.
func (m Message) Inline() string {
	var out []string
	for _, line := range m.Lines() {
		text := strings.TrimSpace(line.Text)
		for _, offer := range line.Offers {
			label := "to fix that"
			if offer.Effect != "" {
				label = "this command " + offer.Effect
			}
			text = fmt.Sprintf("%s (%s: %s)", strings.TrimSuffix(text, ":"), label, All(offer.Commands...))
		}
		out = append(out, text)
	}
	return strings.Join(out, "; ")
}
