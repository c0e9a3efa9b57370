package cluster_test

import (
	"context"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// After a timeout, the ledger counts as lost only the records that a complete reading lacks.
func TestLedgerTellsLostRecordsFromUnreadOnes(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 2, patient...)
	e.topic("orders", 2)
	const stored = 1000 // several pages in each partition
	e.load.Produce(e.ctx, harness.Producer{Topic: "orders", Batch: 100, Size: 4096, Records: stored, Keys: 64})
	e.load.WaitProducers()
	e.ledger.Acknowledged(e.ledger.Open("orders"), 0, 1, 0) // never sent

	expired, cancel := context.WithTimeout(e.ctx, 0)
	defer cancel()
	if err := e.load.Drain(expired); err == nil || !strings.Contains(err.Error(), "timed out") {
		t.Errorf("waiting without consumers: %v, want a timeout", err)
	}
	if got := e.ledger.Tally(); got.Lost != 0 || got.Unread != stored+1 || len(got.Faults()) != 1 {
		t.Errorf("before the reading: %+v", got)
	}
	e.must(e.load.FindLost(expired, e.cluster.API))
	if got := e.ledger.Tally(); got.Lost != 1 || got.Unread != stored || len(got.Faults()) != 2 {
		t.Errorf("after the reading: %+v", got)
	}
}
