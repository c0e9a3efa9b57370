package spelling

import (
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	storev1 "github.com/naradctl/naradctl-plane/proto/naradstore/v1"
)

func TestMutationsKeepTheirPrecautions(t *testing.T) {
	for _, c := range []struct {
		into          proto.Message
		text, refusal string
	}{
		{&planev1.StartMoveRequest{}, `{"cutover":"manual"}`, "CUTOVER_AUTO, CUTOVER_MANUAL"},
		{&planev1.UpdateSettingsRequest{}, `{"settings":{"balanceBy":"bytes"}}`, "BALANCE_BY_BYTES"},
		{&planev1.GrantAccessRequest{}, `{"grant":{"role":"viewer"}}`, "ACCESS_VIEWER"},
		{&planev1.StartMoveRequest{}, `{"dryRun":true}`, "cannot be honored"},
		{&planev1.DeleteTopicRequest{}, `{"dry_run":"yes"}`, "cannot be honored"},
		{&nodev1.DeleteGroupRequest{}, `{"dry-run":1}`, "cannot be honored"},
		{&planev1.UpdateSettingsRequest{}, `{"settings":{"dryRun":true}}`, "cannot be honored"},
		{&planev1.StartMoveRequest{}, `{"cutover":"CUTOVER_MANUAL","dryRun" : false ,"dry_run":null,"later":1}`, ""},
		{&planev1.LabelNodeRequest{}, `{"set":{"dryRun":"true"},"dryRun":true,"later":1}`, ""},
		{&planev1.PlanMovesRequest{}, `{"dryRun":true}`, ""},
		{&storev1.FreezeRequest{}, `{"dryRun":true}`, ""},
	} {
		err := NewCodec().UnmarshalRead(t.Context(), strings.NewReader(c.text), c.into)
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%T %s: %v, want %q", c.into, c.text, err, c.refusal)
		}
	}
}

// A call's name decides whether it is a mutation, so the name must agree with the HTTP method of the call's route.
func TestMutationsMatchTheRoutes(t *testing.T) {
	routes := 0
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		if f.Package() == "naradstore.v1" {
			return true // every call of a driver is a POST
		}
		for i := range f.Services().Len() {
			for j := range f.Services().Get(i).Methods().Len() {
				m := f.Services().Get(i).Methods().Get(j)
				if rule := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule); rule != nil {
					routes++
					if got := mutates(m.Input()); got != (rule.GetGet() == "") {
						t.Errorf("%s with the route %v: mutates is %t", m.FullName(), rule, got)
					}
				}
			}
		}
		return true
	})
	if routes < 50 {
		t.Errorf("only %d routes were found", routes)
	}
}
