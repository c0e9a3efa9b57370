package spelling

import (
	"errors"
	"strings"
	"testing"

	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

var cases = []struct {
	into proto.Message
	// meant is the spelling that the refusal must offer, or empty if the text must be accepted.
	text, meant string
}{
	{&planev1.DecommissionRequest{}, `{"dryrun":true}`, "dryRun"},
	{&planev1.DecommissionRequest{}, `{"DRY_RUN":true}`, "dryRun"},
	{&planev1.DecommissionRequest{}, `{"--dry-run ":true}`, "dryRun"},
	{&planev1.DecommissionRequest{}, `{"dry\u0072un":true}`, "dryRun"},
	{&planev1.DecommissionRequest{}, `{"dryRun":false,"later":[{"a":1e999}],"dry.run":true}`, "dryRun"},
	{&planev1.DecommissionRequest{}, `{"dry_run":true,"otherIds":["dryrun"],"later":{"dryrun":true},"":1}`, ""},
	{&planev1.UpdateSettingsRequest{}, `{"settings":{"handoffTtl":"1s","lagbytes":1}}`, "lagBytes"},
	{&planev1.UpdateSettingsRequest{}, `{"settings":null,"RequestID":"r"}`, "requestId"},
	{&planev1.UpdateSettingsRequest{}, `{"settings":{"requestid":"r"},"lagbytes":1}`, ""},
	{&planev1.Delta{}, `{"changes":[{},{"node":{"nodeID":"a"}}]}`, "nodeId"},
	{&planev1.Node{}, `{"labels":{"Value":"a","nodeid":"b"},"later":1}`, ""},
	{&planev1.Node{}, `{"status":"node_status_dead"}`, "NODE_STATUS_DEAD"},
	{&planev1.Member{}, `{"states":[1,"MEMBER_STATE_DEAD","MEMBER_STATE_LATER"]}`, ""},
	{&planev1.Member{}, `{"states":[1,"MemberStateDead"]}`, "MEMBER_STATE_DEAD"},
}

func TestOnlyMisspellingsAreRefused(t *testing.T) {
	for _, c := range cases {
		err := NewCodec().UnmarshalRead(t.Context(), strings.NewReader(c.text), proto.Clone(c.into))
		e, misspelled := errors.AsType[*Error](err)
		if c.meant == "" && err != nil || c.meant != "" && (!misspelled || e.meant != c.meant) {
			t.Errorf("%s: %v, want the spelling %q", c.text, err, c.meant)
		}
	}
}

// FuzzCodec checks that an accepted text means the same as it does to the standard codec, and that no correct name is
// reported as misspelled.
func FuzzCodec(f *testing.F) {
	for i, c := range cases {
		f.Add(uint8(i), c.text)
	}
	f.Fuzz(func(t *testing.T, which uint8, text string) {
		into := cases[int(which)%len(cases)].into
		got, want := proto.Clone(into), proto.Clone(into)
		err := NewCodec().UnmarshalRead(t.Context(), strings.NewReader(text), got)
		standard := connectproto.NewJSONCodec().UnmarshalRead(t.Context(), strings.NewReader(text), want)
		if err == nil && (standard != nil || !proto.Equal(got, want)) {
			t.Fatalf("%q: %v, want %v (%v)", text, got, want, standard)
		}
		if e, ok := errors.AsType[*Error](err); ok && e.problem == "" && e.written == e.meant {
			t.Fatalf("%q: %v", text, err)
		}
	})
}

// FuzzFieldInQuery checks that no other parameter can hide a field.
func FuzzFieldInQuery(f *testing.F) {
	f.Add("a=%zz;b&&=")
	request := new(planev1.DecommissionRequest).ProtoReflect().Descriptor()
	f.Fuzz(func(t *testing.T, noise string) {
		if query := noise + "&dry_run=" + noise; FieldInQuery(request, query) == "" {
			t.Fatalf("%q names no field", query)
		}
	})
}
