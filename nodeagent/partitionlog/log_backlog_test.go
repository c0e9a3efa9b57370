package partitionlog

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestLossIsExactOnlyWhereNotesCoverIt(t *testing.T) {
	notes := []string{"/exact/20/30", "/gap/0/100/5", "/exact/10/20", "/exact/40/x"}
	for r, want := range map[cluster.OffsetRange]bool{
		{From: 10, To: 30}: true, {From: 12, To: 13}: true,
		{From: 9, To: 11}: false, {From: 25, To: 31}: false, {From: 40, To: 41}: false,
	} {
		if IsExactLoss(notes, r) != want {
			t.Errorf("%v: want %t", r, want)
		}
	}
}
