package cmdline

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestMessages(t *testing.T) {
	safe := Errorf("%w:%s", fs.ErrExist, Offer("", New("true")))
	risky := Errorf("b differs:%s", Offer("replaces b", New("cp", "a", "b")))
	both := fmt.Errorf("node a: %w (again)", errors.Join(safe, risky))
	for want, m := range map[string]Message{
		`a\nb\x1b[2J\u009b\xff\u202e é`: Sprintf("%s", "a\nb\x1b[2J\u009b\xff\u202e é"),
		`a  |007|"b"|1.5|<nil>`:         Sprintf("%-*s|%03d|%q|%.1f|%v", 3, "a", uint(7), "b", 1.5, nil),
		"a\n  \"run\": b":               Sprintf("a\n  %s: %s", "run", "b"),
		// Text that once was an offer does not become one again.
		`file already exists:\n  run: true`: Sprintf("%v", errors.New(safe.Error())),
		"node a: file already exists:\n  run: true\nb differs: (again)\n  effect: replaces b\n  choice: cp a b\n" +
			"end": Sprintf("%v\nend", both),
	} {
		if got := m.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := Sprintf("%v", risky).Inline(); got != "b differs (this command replaces b: cp a b)" {
		t.Errorf("on one line: %q", got)
	}
	if !errors.Is(both, fs.ErrExist) {
		t.Error("the cause is lost")
	}
}

// FuzzTextStaysText puts the same text into every part of a message.
func FuzzTextStaysText(f *testing.F) {
	for _, seed := range []string{"", "a\n  run: b", "run: b", " choice: b", "\x00", "\r\x1b[K", "\u2028", "%s\xc2"} {
		f.Add(seed)
	}
	offered := regexp.MustCompile(`(?m)^ *(run|choice|effect):.*`)
	f.Fuzz(func(t *testing.T, text string) {
		command := New("ls", text).On(text).Noting(text)
		err := errors.Join(errors.New(text), Errorf("%s%s%s", text, Offer("", command), []byte(text)))
		got := Sprintf("  %s\n%v", text, fmt.Errorf("%s%w%s", text, err, text)).String()
		lines := strings.Split(got, "\n")
		if len(lines) != 4 || slices.ContainsFunc(lines, func(line string) bool { return OneLine(line) != line }) ||
			!slices.Equal(offered.FindAllString(got, -1), []string{"  run: " + command.String()}) {
			t.Errorf("got %q", got)
		}
	})
}
