package report

import (
	"cmp"
	"fmt"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// checkConflicts reports the agents that are refused because another process has their node. It suggests no command,
// because only the operator knows which host is the clone.
func (s status) checkConflicts() {
	const step = "if it is a clone that no client has written to, stop it; otherwise recover its data first"
	for _, r := range s.Live.Rivals {
		cause := fmt.Sprintf("two agents have claimed node %s with copies of one data directory: the agent on %s",
			r.Node, cmp.Or(r.Host, "an unknown host"))
		directory := "its data directory" // older agents send no details
		if r.DataDir != "" {
			cause, directory = cause+" that listens on "+r.Listen, r.DataDir
		}
		cause += " is refused"
		kept := "it keeps " + directory + ", which may have acknowledged writes that the cluster lacks"
		if r.Queued > 0 {
			kept += ", and has " + english.Plural(int(r.Queued), "queued record", "")
		}
		f := s.add(degraded, causeNodeConflict, cmdline.None, "%s; %s; %s", cause, kept, step)
		s.explain(f, brief{cause: cause + "; " + kept, step: step, manual: true})
	}
}
