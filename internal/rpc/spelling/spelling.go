// Package spelling provides the JSON codec of our Connect servers, which refuses misspelled names.
//
// Connect ignores unknown fields and enum values, so that a newer client can call an older server. That would also turn
// a request with "dryrun" instead of "dryRun" into a real run. A name that differs from a known name only in case or
// punctuation cannot come from a newer version, so the codec refuses such a name.
//
// In a request that changes something, the codec also refuses an unknown enum value, and a dry run that the call does
// not have. Ignoring either would drop a precaution of the caller. The package does not guess at other typing errors:
// all other unknown names are still ignored.
package spelling

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Error reports a field or enum value that must not be ignored.
type Error struct {
	written, meant string
	// problem describes a name that is not a misspelling of meant.
	problem string
}

func (e *Error) Error() string {
	if e.problem != "" {
		return fmt.Sprintf("%.100q %s", e.written, e.problem)
	}
	return fmt.Sprintf("%.100q is misspelled: write %q", e.written, e.meant)
}

// Codec is Connect's JSON codec with the spelling check. It is safe for concurrent use.
type Codec struct{ *connectproto.JSONCodec }

// NewCodec returns a Codec.
func NewCodec() Codec { return Codec{connectproto.NewJSONCodec()} }

// Codecs returns the codecs for a server: the standard binary codec, and a Codec.
func Codecs() []connect.Codec { return []connect.Codec{connectproto.NewBinaryCodec(), NewCodec()} }

// UnmarshalRead implements connect.Codec. It returns an *Error for a refused name at any depth.
func (c Codec) UnmarshalRead(ctx context.Context, src io.Reader, msg any) error {
	m, ok := msg.(proto.Message)
	if !ok {
		return c.JSONCodec.UnmarshalRead(ctx, src, msg)
	}
	text, err := readAll(src)
	if err != nil {
		return err
	}
	// Most requests have no unknown name, and are parsed only once.
	if protojson.Unmarshal(text, m) == nil {
		return nil
	}
	if err := c.JSONCodec.UnmarshalRead(ctx, bytes.NewBuffer(text), m); err != nil {
		return err
	}
	check := checker{
		in: json.NewDecoder(bytes.NewReader(text)), mutation: mutates(m.ProtoReflect().Descriptor()),
		names: map[protoreflect.FullName]map[string]string{},
	}
	check.in.UseNumber()
	return check.value(m.ProtoReflect().Descriptor(), nil)
}

// readAll is like io.ReadAll, but avoids a copy if src is a *bytes.Buffer.
func readAll(src io.Reader) ([]byte, error) {
	if buffer, ok := src.(*bytes.Buffer); ok {
		return buffer.Next(buffer.Len()), nil
	}
	return io.ReadAll(src)
}

// checker walks a JSON text along the message's descriptor. The text must already have been decoded successfully,
// because the checker assumes a matching shape and a bounded depth.
type checker struct {
	in *json.Decoder
	// mutation is set if the request changes something.
	mutation bool
	// names maps the folded names of a message or an enum to their spellings. The cache keeps a request with many
	// unknown names cheap.
	names map[protoreflect.FullName]map[string]string
}

// value checks the next value, which is a message, an enum value, or a list of either. Without a descriptor, the value
// is skipped. Well-known types are skipped too, because they have JSON forms of their own.
func (c checker) value(message protoreflect.MessageDescriptor, enum protoreflect.EnumDescriptor) error {
	if enum == nil && (message == nil || message.ParentFile().Package() == "google.protobuf") {
		return c.in.Decode(new(json.RawMessage))
	}
	token, err := c.in.Token()
	if err != nil {
		return err
	}
	switch name, isString := token.(string); {
	case token == json.Delim('['):
		return c.each(func() error { return c.value(message, enum) })
	case token == json.Delim('{') && message != nil:
		return c.each(func() error { return c.member(message) })
	case isString && enum != nil && enum.Values().ByName(protoreflect.Name(name)) == nil:
		if err := c.unknown(enum, name); err != nil || !c.mutation {
			return err
		}
		return unknownValue(enum, name)
	}
	return nil
}

// each calls check for every element of the open array or object, and then consumes the closing delimiter.
func (c checker) each(check func() error) error {
	for c.in.More() {
		if err := check(); err != nil {
			return err
		}
	}
	_, err := c.in.Token()
	return err
}

// member checks the next name and value of an object.
func (c checker) member(message protoreflect.MessageDescriptor) error {
	token, err := c.in.Token()
	if err != nil {
		return err
	}
	name, _ := token.(string)
	if message.IsMapEntry() {
		name = "value" // the keys of a map are data, not field names
	}
	field := message.Fields().ByJSONName(name)
	if field == nil {
		field = message.Fields().ByTextName(name)
	}
	if field != nil {
		return c.value(field.Message(), field.Enum())
	}
	if err := c.unknown(message, name); err != nil {
		return err
	}
	var value json.RawMessage
	if err := c.in.Decode(&value); err != nil {
		return err
	}
	if c.mutation && asksForDryRun(name, string(value)) {
		return noDryRun(message, name)
	}
	return nil
}

// unknown returns an *Error if an unknown name is a misspelling of a field or value that parent has.
func (c checker) unknown(parent protoreflect.Descriptor, name string) error {
	if c.names[parent.FullName()] == nil {
		c.names[parent.FullName()] = foldedNames(parent)
	}
	if meant, ok := c.names[parent.FullName()][fold(name)]; ok {
		return &Error{written: name, meant: meant}
	}
	return nil
}

// FieldInQuery returns the JSON name of the first field of message that a URL's raw query names, ignoring case and
// punctuation. It returns "" if the query names no field.
func FieldInQuery(message protoreflect.MessageDescriptor, query string) string {
	fields := foldedNames(message)
	// url.ParseQuery would drop a parameter with a malformed value, although its name shows the caller's intent.
	for parameter := range strings.SplitSeq(query, "&") {
		name, _, _ := strings.Cut(parameter, "=")
		if field := fields[fold(name)]; field != "" {
			return field
		}
	}
	return ""
}

func foldedNames(parent protoreflect.Descriptor) map[string]string {
	names := map[string]string{}
	switch parent := parent.(type) {
	case protoreflect.MessageDescriptor:
		for i := range parent.Fields().Len() {
			name := parent.Fields().Get(i).JSONName()
			names[fold(name)] = name
		}
	case protoreflect.EnumDescriptor:
		for i := range parent.Values().Len() {
			name := string(parent.Values().Get(i).Name())
			names[fold(name)] = name
		}
	}
	return names
}

// fold reduces a name to its letters and digits, in lower case.
func fold(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, name)
}
