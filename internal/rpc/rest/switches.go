package rest

import (
	"encoding/json"
	"path"
	"slices"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// switchOf returns the boolean field that a PUT route is named after, such as "enforced", or nil for other routes.
// Protobuf reads an absent boolean as false, so a request without that field would do the opposite of what its URL
// says. Only REST can require the field, because generated clients omit a false one.
func switchOf(request protoreflect.MessageDescriptor, rule *annotations.HttpRule) protoreflect.FieldDescriptor {
	field := request.Fields().ByName(protoreflect.Name(path.Base(rule.GetPut())))
	if field == nil || field.Kind() != protoreflect.BoolKind {
		return nil
	}
	return field
}

// requireSwitch refuses a request that sets a boolean field neither in a parameter nor in its body. A null is no value.
func (p *parameters) requireSwitch(field protoreflect.FieldDescriptor, body []byte) error {
	if slices.Contains(p.given, fieldOf{p.request, field}) {
		return nil
	}
	var members map[string]any
	if json.Unmarshal(body, &members) == nil &&
		(members[field.JSONName()] != nil || members[field.TextName()] != nil) {
		return nil
	}
	return cluster.Invalid(field.TextName(), `is required: send {%[1]q:true} or {%[1]q:false}`, field.JSONName())
}
