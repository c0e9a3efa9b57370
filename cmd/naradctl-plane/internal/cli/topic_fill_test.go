package cli

import (
	"strings"
	"testing"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

func TestFillSaysWhetherItHasEnded(t *testing.T) {
	for _, c := range []struct {
		restored uint64
		dryRun   bool
		want     string
	}{
		{0, false, "in the background, 0 so far\nto wait for the rest: naradctl-plane topic fill a --from b --wait\n"},
		{99, false, "a: 99 of 99 records on 1 partition restored from b\n"},
		{0, true, "would be restored from b; nothing was changed\n"},
		{9, true, "and the rest would be; nothing was changed\n"},
	} {
		var out strings.Builder
		printFill(&out, "a", "b", &nodev1.FillTopicResponse{Partitions: 1, Records: 99, Restored: c.restored}, c.dryRun)
		if !strings.HasSuffix(out.String(), c.want) {
			t.Errorf("got %q, want it to end with %q", out.String(), c.want)
		}
	}
}
