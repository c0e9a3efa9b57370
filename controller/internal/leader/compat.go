package leader

import (
	"strings"

	"github.com/naradctl/naradctl-plane/internal/errtext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// findingsOf returns the findings of a source's checks. An agent before 0.8 reports only their text.
func findingsOf(f *planev1.MoveForecast) []*planev1.Finding {
	for _, note := range f.GetNotes() {
		if len(f.GetFindings()) == 0 && strings.HasPrefix(note, "to keep its present addresses working") {
			return []*planev1.Finding{{Code: errtext.KeepAddress, Text: note}}
		}
	}
	return f.GetFindings()
}
