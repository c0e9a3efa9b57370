package cli

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// bareReturnAdvice is for text whose lines end with a carriage return alone.
const bareReturnAdvice = `a carriage return alone does not end a line: convert such input with tr '\r' '\n'`

// eachLine calls fn with each line of in and its number. A line has at most longest bytes and ends in a line feed.
// Unless raw is set, a carriage return before that is removed too.
func eachLine(in io.Reader, longest int, raw bool, fn func(number int, line []byte) error) error {
	s := bufio.NewScanner(in)
	s.Buffer(make([]byte, 64<<10), longest+2) // with the line ending
	advice := ""
	s.Split(func(b []byte, end bool) (int, []byte, error) {
		line, _, complete := bytes.Cut(b, []byte("\n"))
		if !complete && len(b) > longest && bytes.IndexByte(b[:longest], '\r') >= 0 {
			advice = "; " + bareReturnAdvice
		}
		// After a read error the last line is a fragment, not a record.
		if !complete && (!end || len(b) == 0 || s.Err() != nil) {
			return 0, nil, nil
		}
		n := min(len(line)+1, len(b))
		if !raw {
			line = bytes.TrimSuffix(line, []byte("\r"))
		}
		return n, line, nil
	})
	lines := 0
	for s.Scan() {
		lines++
		if err := fn(lines, s.Bytes()); err != nil {
			return err
		}
	}
	switch err := s.Err(); {
	case errors.Is(err, bufio.ErrTooLong):
		return withCode(codeUsage,
			fmt.Errorf("line %d of standard input is longer than %d bytes, the maximum record size%s",
				lines+1, cluster.MaxRecordBytes, advice))
	case err != nil:
		return fmt.Errorf("read line %d of standard input: %w", lines+1, err)
	}
	return nil
}

// lineFormat describes how an input line is parsed into a record.
type lineFormat struct {
	key, separator string
	json           bool
}

// longest returns the maximum length of an input line.
func (f lineFormat) longest() int {
	if f.json {
		return 7 * cluster.MaxRecordBytes // an escaped byte takes up to six, as in \u0000
	}
	return cluster.MaxRecordBytes + len(f.separator)
}

// record parses a line into a record. It returns nil for a line that holds none.
func (f lineFormat) record(line []byte) (*nodev1.ProduceRecord, error) {
	if f.separator != "" {
		key, value, ok := bytes.Cut(line, []byte(f.separator))
		switch {
		case !ok && blank(line):
			return nil, nil
		case !ok:
			return nil, fmt.Errorf("has no key separator %q", f.separator)
		}
		return &nodev1.ProduceRecord{Key: bytes.Clone(key), Value: bytes.Clone(value)}, nil
	}
	return &nodev1.ProduceRecord{Key: []byte(f.key), Value: bytes.Clone(line)}, nil
}

// jsonRecord is the JSON form of a record, for both produce and consume. Binary data is in base64. Produce ignores the
// position and the time.
type jsonRecord struct {
	Partition     uint32          `json:"partition"`
	Offset        uint64          `json:"offset"`
	Time          string          `json:"time"`
	DeliveryCount uint32          `json:"deliveryCount,omitempty"`
	Key           json.RawMessage `json:"key,omitempty"`
	KeyBase64     []byte          `json:"keyBase64,omitempty"`
	Value         json.RawMessage `json:"value,omitempty"`
	ValueBase64   []byte          `json:"valueBase64,omitempty"`
}

func blank(line []byte) bool { return len(bytes.TrimSpace(line)) == 0 }

func jsonOfRecord(r *nodev1.ConsumedRecord) ([]byte, error) {
	out := jsonRecord{
		Partition: r.GetPartition(), Offset: r.GetOffset(), Time: r.GetTime().AsTime().Format(time.RFC3339Nano),
	}
	out.DeliveryCount = r.GetDeliveryCount()
	var err error
	field := func(b []byte, text *json.RawMessage, base64 *[]byte) {
		if !utf8.Valid(b) {
			*base64 = b
			return
		}
		var quoted bytes.Buffer
		e := json.NewEncoder(&quoted)
		e.SetEscapeHTML(false)
		err = errors.Join(err, e.Encode(string(b)))
		*text = quoted.Bytes()
	}
	if len(r.GetKey()) > 0 {
		field(r.GetKey(), &out.Key, &out.KeyBase64)
	}
	field(r.GetValue(), &out.Value, &out.ValueBase64)
	var line bytes.Buffer
	e := json.NewEncoder(&line)
	e.SetEscapeHTML(false)
	err = errors.Join(err, e.Encode(out))
	return line.Bytes(), err
}

// recordFormat writes a record as a line.
type recordFormat func(r *nodev1.ConsumedRecord) ([]byte, error)

const formatHelp = "%k key, %v value, %p partition, %o offset, %t topic, %d time, %c delivery count, %% percent sign"

// parseRecordFormat parses the --format flag of consume.
func parseRecordFormat(topic, format string) (recordFormat, error) {
	if format == "json" {
		return jsonOfRecord, nil
	}
	text, err := unescape(format)
	if err != nil {
		return nil, fmt.Errorf("--format %q: %w", format, err)
	}
	text = strings.TrimSuffix(text, "\n") // a newline is always appended
	if !strings.Contains(text, "%") {
		return nil, fmt.Errorf("--format %q: must be json, or a template with %s", format, formatHelp)
	}
	fields := map[byte]func(*nodev1.ConsumedRecord) []byte{
		'k': (*nodev1.ConsumedRecord).GetKey,
		'v': (*nodev1.ConsumedRecord).GetValue,
		'p': func(r *nodev1.ConsumedRecord) []byte { return strconv.AppendUint(nil, uint64(r.GetPartition()), 10) },
		'o': func(r *nodev1.ConsumedRecord) []byte { return strconv.AppendUint(nil, r.GetOffset(), 10) },
		'c': func(r *nodev1.ConsumedRecord) []byte { return fmt.Append(nil, r.GetDeliveryCount()) },
		't': func(*nodev1.ConsumedRecord) []byte { return []byte(topic) },
		'd': func(r *nodev1.ConsumedRecord) []byte { return r.GetTime().AsTime().AppendFormat(nil, time.RFC3339Nano) },
		'%': func(*nodev1.ConsumedRecord) []byte { return []byte("%") },
	}
	var parts []func(*nodev1.ConsumedRecord) []byte
	for text != "" {
		before, after, found := strings.Cut(text, "%")
		parts = append(parts, func(*nodev1.ConsumedRecord) []byte { return []byte(before) })
		if !found {
			break
		}
		if after == "" || fields[after[0]] == nil {
			return nil, fmt.Errorf("--format %q: %% must be followed by one of: %s", format, formatHelp)
		}
		parts, text = append(parts, fields[after[0]]), after[1:]
	}
	return func(r *nodev1.ConsumedRecord) ([]byte, error) {
		var line []byte
		for _, part := range parts {
			line = append(line, part(r)...)
		}
		return append(line, '\n'), nil
	}, nil
}

// unescape expands escapes such as \t, which shells pass through literally.
func unescape(s string) (string, error) {
	out, err := strconv.Unquote(`"` + strings.NewReplacer(`"`, `\"`, "\n", `\n`).Replace(s) + `"`)
	if err != nil {
		return "", errors.New(`a backslash must be followed by t (tab), n (line feed), xHH (a byte) or another backslash`)
	}
	return out, nil
}
