package rest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// decodeJSON decodes a REST body. It refuses unknown fields, and applies the bounds of fields.go.
func decodeJSON(b []byte, msg proto.Message) error {
	commas := bytes.Count(b, []byte{','})
	if commas > maxCommas {
		return invalidBody(tooMany())
	}
	if err := protojson.Unmarshal(b, msg); err != nil {
		return invalidBody(err)
	}
	if commas >= maxFields && !handlerCounts(msg) && elements(msg) > maxFields {
		return tooMany()
	}
	return nil
}

// elements counts a message's fields that are set, and each element of those that are repeated.
func elements(msg proto.Message) (n int) {
	for field, v := range msg.ProtoReflect().Range {
		switch {
		case field.IsList():
			n += v.List().Len()
		case field.IsMap():
			n += v.Map().Len()
		default:
			n++
		}
	}
	return n
}

func invalidBody(err error) error {
	// The protobuf library randomly uses non-breaking spaces in its error messages.
	text := strings.TrimSpace(strings.TrimPrefix(strings.ReplaceAll(err.Error(), "\u00a0", " "), "proto:"))
	if strings.Contains(text, "for bytes field") {
		text += ", which is not base64"
	}
	e := cluster.Errorf(cluster.ReasonInvalid, "request body: %s", text)
	e.Field = "body"
	return e
}

// parameters applies a request's path and query parameters, after its body. A field may be given more than once only
// with the same value. In the body, a zero value counts as absent, as it does in protobuf.
type parameters struct {
	request protoreflect.Message
	// given lists the fields that parameters have set, because zero values leave no trace in the message.
	given []fieldOf
}

type fieldOf struct {
	msg   protoreflect.Message
	field protoreflect.FieldDescriptor
}

// set sets the field that name identifies, by JSON or protobuf names with a dot for each nesting level.
func (p *parameters) set(name string, values ...string) error {
	msg := p.request
	var field protoreflect.FieldDescriptor
	for part := range strings.SplitSeq(name, ".") {
		if field != nil {
			if !isSingleMessage(field) {
				return cluster.Invalid("request", "unknown parameter %q: %s has no fields", name, field.Name())
			}
			if err := checkOneof(msg, field); err != nil {
				return err
			}
			msg = msg.Mutable(field).Message()
		}
		fields := msg.Descriptor().Fields()
		if field = fields.ByJSONName(part); field == nil {
			field = fields.ByName(protoreflect.Name(part))
		}
		if field == nil {
			return cluster.Invalid("request", "unknown parameter %q: %s has no field %q",
				name, msg.Descriptor().FullName(), part)
		}
	}
	for _, text := range values {
		if err := p.setField(msg, field, text); err != nil {
			return err
		}
	}
	return nil
}

func isSingleMessage(f protoreflect.FieldDescriptor) bool {
	return f.Message() != nil && f.Cardinality() != protoreflect.Repeated
}

// setField sets one value. It appends to a repeated field.
func (p *parameters) setField(msg protoreflect.Message, field protoreflect.FieldDescriptor, text string) error {
	zero := msg.NewField(field)
	if field.IsList() {
		zero = zero.List().NewElement()
	}
	v, err := parseParameter(field, zero, text)
	switch {
	case err != nil:
		return cluster.Invalid("request", "invalid parameter %q: %q %v", field.Name(), text, err)
	case field.IsList():
		msg.Mutable(field).List().Append(v)
		return nil
	}
	given := slices.Contains(p.given, fieldOf{msg, field})
	if (given || msg.Has(field)) && !msg.Get(field).Equal(v) {
		return cluster.Invalid("request", "contradictory values for %q: give it once, in the path, query or body",
			field.Name())
	}
	if err := checkOneof(msg, field); err != nil {
		return err
	}
	if !given {
		p.given = append(p.given, fieldOf{msg, field})
	}
	msg.Set(field, v)
	return nil
}

// checkOneof refuses a field that would replace another field of its oneof.
func checkOneof(msg protoreflect.Message, field protoreflect.FieldDescriptor) error {
	if oneof := field.ContainingOneof(); oneof != nil {
		if other := msg.WhichOneof(oneof); other != nil && other != field {
			return cluster.Invalid("request", "contradictory fields %q and %q: give only one",
				other.Name(), field.Name())
		}
	}
	return nil
}

// parseParameter returns the value of text. zero is an empty value of the field, or of an element if it is a list.
func parseParameter(
	field protoreflect.FieldDescriptor, zero protoreflect.Value, text string,
) (protoreflect.Value, error) {
	kind := field.Kind().String()
	switch field.Kind() {
	case protoreflect.StringKind:
		if !utf8.ValidString(text) {
			return zero, errors.New("is not valid UTF-8")
		}
		return protoreflect.ValueOfString(text), nil
	case protoreflect.EnumKind:
		if v := field.Enum().Values().ByName(protoreflect.Name(text)); v != nil {
			return protoreflect.ValueOfEnum(v.Number()), nil
		}
		kind = string(field.Enum().Name())
	case protoreflect.MessageKind, protoreflect.GroupKind, protoreflect.BytesKind:
		return zero, parseWellKnown(field.Message(), zero, text)
	}
	// Numbers and booleans have their JSON syntax. The decoder would leave a zero for null.
	v := reflect.New(reflect.TypeOf(zero.Interface()))
	if json.Unmarshal([]byte(text), v.Interface()) != nil || strings.TrimSpace(text) == "null" {
		return zero, fmt.Errorf("is not a valid %s", kind)
	}
	return protoreflect.ValueOf(v.Elem().Interface()), nil
}

// parseWellKnown parses a message whose JSON form is a string. The quotes are optional.
func parseWellKnown(kind protoreflect.MessageDescriptor, into protoreflect.Value, text string) error {
	if kind == nil || kind.FullName() != "google.protobuf.Duration" && kind.FullName() != "google.protobuf.Timestamp" {
		return errors.New("cannot be given in the URL")
	}
	if !strings.HasPrefix(text, `"`) {
		text = strconv.Quote(text)
	}
	if protojson.Unmarshal([]byte(text), into.Message().Interface()) != nil {
		return fmt.Errorf("is not a valid %s", kind.Name())
	}
	return nil
}
