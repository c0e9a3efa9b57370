package leader

import (
	"slices"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestDrainDropsTheKeepNoteOfEveryVersion(t *testing.T) {
	for _, f := range []*planev1.MoveForecast{
		{Notes: []string{"reworded", "other"}, Findings: []*planev1.Finding{{Code: "keep_address", Text: "reworded"}}},
		{Notes: []string{"other", "to keep its present addresses working after the move, run on its present host"}},
		{Notes: []string{"other"}},
	} {
		f.Findings = findingsOf(f)
		dropKeepNotes(&planev1.PlannedMove{Forecast: f}, &planev1.PlannedMove{})
		if !slices.Equal(f.GetNotes(), []string{"other"}) || len(f.GetFindings()) > 0 {
			t.Errorf("got %v, want only the other note", f)
		}
	}
}
