package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// eachJSONRecord calls fn with the record of each JSON object in the input. An object starts on a new line and may span
// several lines, up to longest bytes. It is passed on as soon as its last line is read.
func eachJSONRecord(in io.Reader, longest int, fn func(*nodev1.ProduceRecord) error) error {
	var object []byte
	var firstLine, depth int
	invalid := func(err error) error {
		return withCode(codeUsage, fmt.Errorf("line %d of standard input %w", firstLine, err))
	}
	err := eachLine(in, longest, false, func(number int, line []byte) error {
		if depth == 0 {
			object, firstLine = object[:0], number
			if bytes.HasPrefix(bytes.TrimSpace(line), []byte("[")) {
				return invalid(errors.New("starts an array, but each record must be a top-level object; use jq '.[]'"))
			}
		}
		object = append(append(object, line...), '\n')
		if depth = nestingAfter(depth, line); depth > 0 {
			if len(object) > longest {
				return invalid(fmt.Errorf("starts an object that is not closed within %d bytes", longest))
			}
			return nil
		}
		var compact bytes.Buffer
		if number > firstLine && json.Compact(&compact, object) == nil {
			object = compact.Bytes() // indentation is not part of the value
		}
		r, err := recordOfJSON(object)
		switch {
		case err != nil:
			return invalid(err)
		case r == nil:
			return nil
		}
		return fn(r)
	})
	if err == nil && depth > 0 {
		return invalid(errors.New("starts an object that is never closed"))
	}
	return err
}

// nestingAfter returns how many objects are open after a line. It returns zero if no further line can make the text
// valid, so that the decoder reports the error.
func nestingAfter(depth int, line []byte) int {
	inString := false
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c == '"':
			inString = !inString
		case inString && c == '\\':
			i++
		case !inString && c == '{':
			depth++
		case !inString && c == '}':
			depth--
		}
	}
	if inString {
		return 0
	}
	return max(depth, 0)
}

// recordOfJSON returns the record of one JSON object, or nil for blank text.
func recordOfJSON(text []byte) (*nodev1.ProduceRecord, error) {
	if blank(text) {
		return nil, nil
	}
	if !utf8.Valid(text) {
		return nil, errors.New("is not valid UTF-8, which JSON requires; convert it with iconv")
	}
	r, err := decodeRecord(text)
	out := &nodev1.ProduceRecord{}
	if err == nil {
		out.Key, err = fieldBytes("key", r.Key, r.KeyBase64)
	}
	if err == nil {
		out.Value, err = fieldBytes("value", r.Value, r.ValueBase64)
	}
	if err != nil {
		return nil, fmt.Errorf(`is not a record such as {"key":"k","value":"v"}: %w`, err)
	}
	return out, nil
}

// decodeRecord decodes text that must be exactly one object, with each field at most once.
func decodeRecord(text []byte) (r jsonRecord, err error) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	err = d.Decode(&r)
	wrongType, isWrongType := errors.AsType[*json.UnmarshalTypeError](err)
	switch {
	case isWrongType:
		return r, fmt.Errorf("%s has the wrong type: %s", cmp.Or(wrongType.Field, "the line"), wrongType.Value)
	case err != nil && strings.HasPrefix(err.Error(), "json: unknown field"):
		return r, fmt.Errorf("%w; to produce whole JSON documents as values, pipe them through jq '{value: .}'", err)
	case err != nil:
		return r, err
	case !blank(text[d.InputOffset():]):
		return r, errors.New("unexpected data after the object; put each record on its own line")
	case r.Value == nil && r.ValueBase64 == nil:
		return r, errors.New("value is missing")
	}
	return r, checkFieldsUnique(text)
}

// checkFieldsUnique refuses a valid object that repeats a field. Like the decoder, it ignores the case of names.
func checkFieldsUnique(object []byte) error {
	d := json.NewDecoder(bytes.NewReader(object))
	_, err := d.Token()
	var seen []string
	for err == nil && d.More() {
		var token json.Token
		if token, err = d.Token(); err != nil {
			break
		}
		name, _ := token.(string)
		if slices.ContainsFunc(seen, func(other string) bool { return strings.EqualFold(other, name) }) {
			return fmt.Errorf("%s is given twice", name)
		}
		seen = append(seen, name)
		err = d.Decode(new(json.RawMessage))
	}
	return err
}

// fieldBytes returns a key or value: the text of a string, the JSON of any other type, or else the base64 field.
func fieldBytes(name string, v json.RawMessage, binary []byte) ([]byte, error) {
	switch {
	case v == nil || string(v) == "null":
		return binary, nil
	case binary != nil:
		return nil, fmt.Errorf("%s and %[1]sBase64 are both given", name)
	case v[0] != '"':
		return v, nil
	}
	// The decoder would replace half of a surrogate pair with U+FFFD.
	for _, escape := range escapePattern.FindAllSubmatch(v, -1) {
		if escape[1] != nil {
			return nil, fmt.Errorf("%s contains %s, half of a surrogate pair; use %[1]sBase64 for binary data",
				name, escape[1])
		}
	}
	var s string
	err := json.Unmarshal(v, &s)
	return []byte(s), err
}

// escapePattern matches an escaped backslash, a surrogate pair, or an unpaired surrogate, which it captures.
var escapePattern = regexp.MustCompile(`\\\\|\\u[dD][89abAB]..\\u[dD][c-fC-F]..|(\\u[dD][89a-fA-F]..)`)
