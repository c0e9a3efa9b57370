package console

import (
	"testing"

	"google.golang.org/protobuf/proto"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestResponsesAreEscaped(t *testing.T) {
	with := func(text string) proto.Message {
		return &planev1.PlannedMove{Bytes: 1, Forecast: &planev1.MoveForecast{
			Blockers: []string{text}, Steps: []*planev1.HostStep{{Command: text}},
		}}
	}
	got := with("a\n\u202eb")
	if escapeText(got.ProtoReflect()); !proto.Equal(got, with(`a\n\u202eb`)) {
		t.Errorf("got %v", got)
	}
}
