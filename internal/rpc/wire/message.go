package wire

import (
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// LinesToProto returns the lines of a message as steps. A line's further commands become steps without a reason.
func LinesToProto(lines []cmdline.Line) (steps []*planev1.HostStep) {
	for _, line := range lines {
		if len(line.Offers) == 0 {
			steps = append(steps, &planev1.HostStep{Reason: line.Text})
		}
		for _, offer := range line.Offers {
			for _, c := range offer.Commands {
				steps = append(steps, &planev1.HostStep{Reason: line.Text, Command: c.String(), Effect: offer.Effect})
				line.Text = ""
			}
		}
	}
	return steps
}

// messageFromProto reverses LinesToProto.
func messageFromProto(steps []*planev1.HostStep) (m cmdline.Message) {
	for i, s := range steps {
		if i > 0 && (s.GetReason() != "" || s.GetCommand() == "") {
			m = cmdline.Sprintf("%s\n", m)
		}
		if m = cmdline.Sprintf("%s%s", m, s.GetReason()); s.GetCommand() != "" {
			m = cmdline.Sprintf("%s%s", m, cmdline.Offer(s.GetEffect(), cmdline.Script(s.GetCommand())))
		}
	}
	return m
}
