package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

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
