package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// Input lines are read correctly with any line ending and encoding.
func TestProduceReadsLines(t *testing.T) {
	utf16 := func(s string, high, low int) string {
		var b []byte
		for _, r := range s {
			pair := [2]byte{}
			pair[high], pair[low] = byte(r>>8), byte(r)
			b = append(b, pair[:]...)
		}
		return string(b)
	}
	for name, c := range map[string]struct {
		in    string
		flags string
		want  []string // key=value
		says  string
	}{
		"Windows line ends and an empty line": {"a\r\n\r\nb", "", []string{"=a", "=", "=b"}, ""},
		"carriage returns alone":              {"a\rb\r", "", []string{"=a\rb"}, "line 1 contains a carriage return"},
		"UTF-8 with a mark":                   {"\ufeffä\r\nb\n", "", []string{"=ä", "=b"}, "read as UTF-8"},
		"UTF-16 from Windows": {utf16("\ufeffä\r\nb€\r\n", 1, 0), "", []string{"=ä", "=b€"},
			"read as UTF-16"},
		"UTF-16, the other order": {utf16("\ufeffä\n", 0, 1), "", []string{"=ä"}, "read as UTF-16"},
		"a mark and no more":      {"\ufeff", "", nil, "read as UTF-8"},
		"the beginning of a mark": {"\xef", "", []string{"=\xef"}, "line 1 is not UTF-8 text"},
		"UTF-16 without a mark": {utf16("a\n", 1, 0), "", []string{"=a\x00", "=\x00"},
			"line 1 is not UTF-8 text"},
		"raw": {"\ufeffa\r\n\xff\x00\nb",
			"--raw", []string{"=\ufeffa\r", "=\xff\x00", "=b"}, ""},
		"keys":              {"k:a:b\r\n\r\n:c\n", "--key-separator=:", []string{"k=a:b", "=c"}, ""},
		"keys before a tab": {"k\ta\n", `--key-separator=\t`, []string{"k=a"}, ""},
		"pretty-printed JSON": {"{\r\n  \"key\": \"}\\\"{\",\r\n  \"value\": {\r\n    \"b\": [1, 2]\r\n  }\r\n}\r\n" +
			"{\n\"value\": \"x y\"}",
			"--format=json", []string{`}"{={"b":[1,2]}`, "=x y"}, ""},
		"JSON": {"\ufeff" + `{"key":"k","value":"ä\n"}` + "\r\n\n" + `{"key":7,"value":{"b": 1}}` + "\n" + `{"value":null}` + "\n" + `{"keyBase64":"/w==","valueBase64":"AA=="}`,
			"--format=json", []string{"k=ä\n", `7={"b": 1}`, "=", "\xff=\x00"}, "read as UTF-8"},
	} {
		t.Run(name, func(t *testing.T) {
			a := serveAnswers(t)
			args := append([]string{"produce", "orders", "--agent", a.address}, strings.Fields(c.flags)...)
			got := run(t, c.in, args...)
			var sent []string
			for _, m := range a.requests() {
				for _, r := range m.(*nodev1.ProduceRequest).GetRecords() {
					sent = append(sent, fmt.Sprintf("%s=%s", r.GetKey(), r.GetValue()))
				}
			}
			if got.code != codeDone || !slices.Equal(sent, c.want) || !strings.Contains(got.stderr, c.says) ||
				(c.says == "") != (got.stderr == "") {
				t.Errorf("sent %q, want %q and a note with %q\n%s", sent, c.want, c.says, got)
			}
		})
	}
}

func TestProduceNamesCarriageReturnsInALongLine(t *testing.T) {
	run(t, strings.Repeat("line\r", 300_000), "produce", "orders", "--agent", serveAnswers(t).address).
		is(t, codeUsage, "carriage return alone")
}

// An invalid line is reported by its number, and the records before it are sent.
func TestProduceNamesAnInvalidLine(t *testing.T) {
	for flag, in := range map[string]string{
		"--key-separator=:": "k:a\nno key\n", "--format=json": `{"value":"a"}` + "\n" + `{"vlaue":"b"}`, "--format=json ": `{"value":1}` + "\n" + `{"key":"b"}`,
		"  --format=json": `{"value":1}` + "\n{\n\"value\": 2\n",
		"--format=json  ": `{"value":1}` + "\n[\n{\"value\": 2}\n]",
		" --format=json":  `{"value":1}` + "\n" + "{\"value\":\"h\xe4\"}",
	} {
		a := serveAnswers(t)
		got := run(t, in, "produce", "orders", strings.TrimSpace(flag), "--agent", a.address)
		if got.code != codeUsage ||
			!strings.Contains(got.stderr, "1 record accepted, then: line 2 of standard input ") {
			t.Errorf("%s: %s", flag, got)
		}
	}
	for _, args := range [][]string{{"--key=a", "--key-separator=:"}, {"--format=json", "--key=a"}, {"--format=xml"}, {"--raw", "value"}, {`--key-separator=\`}} {
		run(t, "x:y\n", append([]string{"produce", "orders", "--agent", unusedAddress(t)}, args...)...).is(t, codeUsage)
	}
}

// The JSON output of consume is valid input for produce.
func TestConsumeFormats(t *testing.T) {
	a := serveAnswers(t)
	a.consumed = func(int) []*nodev1.ConsumedRecord {
		return []*nodev1.ConsumedRecord{
			{Partition: 1, Offset: 2, Key: []byte("k"), Value: []byte("<ä>\n"), Time: timestamppb.New(time.Date(2026, 1,
				31, 8, 0, 0, 5e8, time.UTC))},
			{Partition: 1, Offset: 3, Value: []byte("\xff")},
		}
	}
	for format, want := range map[string]string{
		"%v":             "<ä>\n\n\xff\n",
		`%t/%p@%o\t%k%%`: "orders/1@2\tk%\norders/1@3\t%\n",
		`%o\n`:           "2\n3\n",
		"%d":             "2026-01-31T08:00:00.5Z\n1970-01-01T00:00:00Z\n",
		"json": `{"partition":1,"offset":2,"time":"2026-01-31T08:00:00.5Z","key":"k","value":"<ä>\n"}` + "\n" +
			`{"partition":1,"offset":3,"time":"1970-01-01T00:00:00Z","valueBase64":"/w=="}` + "\n",
	} {
		got := run(t, "", "consume", "orders", "-g", "g", "--max", "2", "--format", format, "--agent", a.address)
		if got.code != codeDone || got.stdout != want {
			t.Errorf("%s: %s\nwant %q", format, got, want)
		}
		if format != "json" {
			continue
		}
		for _, line := range strings.SplitAfter(strings.TrimSuffix(got.stdout, "\n"), "\n") {
			if r, err := recordOfJSON([]byte(line)); err != nil || len(r.GetValue()) == 0 {
				t.Errorf("%s: %v, %v", line, r, err)
			}
		}
	}
	for _, format := range []string{"%x", "value", "%", `\q%v`} {
		run(t, "", "consume", "orders", "-g", "g", "--format", format, "--agent", a.address).is(t, codeUsage)
	}
}

func TestPlainJSONDocumentIsRefusedWithARemedy(t *testing.T) {
	if _, err := recordOfJSON([]byte(`{"id":1}`)); err == nil || !strings.Contains(err.Error(), "jq '{value: .}'") {
		t.Errorf("got %v, want advice to wrap the document", err)
	}
	if r, err := recordOfJSON([]byte(`{"value":{"id":1}}`)); err != nil || string(r.GetValue()) != `{"id":1}` {
		t.Errorf("the wrapped document: got %v, %v", r, err)
	}
}
