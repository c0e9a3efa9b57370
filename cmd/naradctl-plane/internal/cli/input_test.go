package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

var lossyJSON = map[string]string{
	`{"value":"a"}}{"value":"b"}`:                "after the object",
	`{"value":"a"}]`:                             "after the object",
	`{"value":"a"},`:                             "after the object",
	`{"value":"a"} {"value":"b"}`:                "after the object",
	"{\n\"value\":\"a\"\n}} x":                   "after the object",
	`{"value":"a","value":"b"}`:                  "twice",
	`{"value":"a","V\u0041LUE":"b"}`:             "twice",
	`{"key":"a","value":1,"key":null}`:           "twice",
	`{"value":"a","valueBase64":"Yg=="}`:         "both",
	`{"key":"a","keyBase64":"Yg==","value":"c"}`: "both",
	`{"value":"\ud800"}`:                         "surrogate",
	`{"value":"\\\uDC00\ud800"}`:                 "surrogate",
	`{"key":"\ud83d\u0041","value":""}`:          "surrogate",
}

func TestProduceRefusesJSONThatWouldLoseData(t *testing.T) {
	a := serveAnswers(t)
	for in, want := range lossyJSON {
		got := run(t, in, "produce", "orders", "--format=json", "--agent", a.address)
		if got.code != codeUsage || !strings.Contains(got.stderr, want) || len(a.requests()) > 0 {
			t.Errorf("%s: want %q and no request\n%s", in, want, got)
		}
	}
	for in, want := range map[string]string{
		`{"value":"\ud83d\uDE00\\ud800\ufffd"}`: "😀\\ud800\ufffd",
		`{"value":null,"valueBase64":"Yg=="}`:   "b",
		`{"value":{"a":"\ud800","a":1}} `:       `{"a":"\ud800","a":1}`,
	} {
		if r, err := recordOfJSON([]byte(in)); err != nil || string(r.GetValue()) != want {
			t.Errorf("%s: got %q, %v", in, r.GetValue(), err)
		}
	}
}

func TestFragmentBeforeAReadErrorIsNoRecord(t *testing.T) {
	var lines []string
	in := io.MultiReader(strings.NewReader("whole\nfragm"), iotest.ErrReader(iotest.ErrTimeout))
	err := eachLine(in, 100, false, func(_ int, line []byte) error {
		lines = append(lines, string(line))
		return nil
	})
	if !errors.Is(err, iotest.ErrTimeout) || strings.Join(lines, ",") != "whole" {
		t.Errorf("got %q, %v", lines, err)
	}
}

// TestKeywordsInAnyCase compares the requests and output of commands with those of their lower-case form.
func TestKeywordsInAnyCase(t *testing.T) {
	for _, line := range []string{
		"topic create t --retention Forever --store LOG",
		"topic create t --max-pause UNLIMITED --require None --balance OFF",
		"topic list --output JSON --context NONE",
		"cluster settings set Copy_Rate_Per_Node=Unlimited FREEZE_BUDGET=50MS balance_by=BALANCE_BY_BYTES",
		"cluster settings set copy_rate_per_node=5MIB/S",
		"cluster access enforce OFF",
		"produce t --format JSON --agent ADDRESS",
		"group reset t g --to START --agent ADDRESS",
	} {
		var results [2]string
		for i, form := range []string{line, strings.ToLower(line)} {
			a := serveAnswers(t)
			form = strings.NewReplacer("ADDRESS", a.address, "address", a.address).Replace(form)
			got := run(t, `{"value":1}`, append(strings.Fields(form), "--addr", a.address)...)
			if got.code == codeUsage {
				t.Errorf("%s\n%s", form, got)
			}
			results[i] = got.stdout
			for _, m := range a.requests() {
				if id := m.ProtoReflect().Descriptor().Fields().ByName("request_id"); id != nil {
					m.ProtoReflect().Clear(id)
				}
				raw, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m)
				results[i] += string(raw)
			}
		}
		if results[0] != results[1] {
			t.Errorf("%s: got %q, want %q", line, results[0], results[1])
		}
	}
	if at, err := parseSince("2027-03-31t12:00:00z", time.Now()); err != nil || at.Hour() != 12 {
		t.Errorf("got %s, %v", at, err)
	}
}

func TestEndlessFilesAreRefused(t *testing.T) {
	for _, line := range []string{
		"config show --effective --config /dev/zero",
		"topic list --token-file /dev/zero",
		"topic list --tls-ca /dev/zero --tls-cert /dev/zero --tls-key /dev/zero",
		"routes --template /dev/zero",
	} {
		if got := run(t, "", strings.Fields(line)...); !strings.Contains(got.stderr, "larger than the limit") {
			t.Errorf("%s\n%s", line, got)
		}
	}
}

// FuzzJSONRecords checks that accepted input is valid JSON throughout, with one record per value and no replaced
// character.
func FuzzJSONRecords(f *testing.F) {
	for in := range lossyJSON {
		f.Add([]byte(in))
	}
	f.Add([]byte("{\"value\":\"\\ud83d\\ude00\"}\n{\n\"key\":1,\"valueBase64\":\"AA==\"\n}\n"))
	f.Fuzz(func(t *testing.T, in []byte) {
		records, replaced := 0, false
		err := eachJSONRecord(bytes.NewReader(in), 1<<20, func(r *nodev1.ProduceRecord) error {
			records++
			replaced = replaced || bytes.Contains(r.GetValue(), []byte("\ufffd"))
			return nil
		})
		if err != nil {
			return
		}
		lower := bytes.ToLower(in)
		if replaced && !bytes.ContainsRune(in, utf8.RuneError) && !bytes.Contains(lower, []byte("fffd")) &&
			!bytes.Contains(lower, []byte("base64")) {
			t.Errorf("%q: a character was replaced", in)
		}
		for d := json.NewDecoder(bytes.NewReader(bytes.Join(bytes.Fields(in), []byte(" ")))); err == nil; records-- {
			err = d.Decode(new(json.RawMessage))
		}
		if !errors.Is(err, io.EOF) || records != -1 {
			t.Errorf("%q: %d records more than values, then %v", in, records+1, err)
		}
	})
}
