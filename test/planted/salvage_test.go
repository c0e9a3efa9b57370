package planted

import (
	"fmt"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// checkRestored implements restorer. A remedy appends records at new offsets, and delivery is at least once, so a log
// is whole if it has each record somewhere, and each group still gets every record that it has not acknowledged.
func (s *logScenario) checkRestored() error {
	s.restartOwner()
	stored := map[string]bool{}
	for from := uint64(0); ; {
		page, err := s.peek(s.to, from)
		if err != nil {
			return err
		}
		for _, r := range page.GetRecords() {
			stored[record{string(r.GetKey()), string(r.GetValue()), r.GetTime().AsTime()}.String()] = true
		}
		if page.GetNextOffset() <= from {
			break
		}
		from = page.GetNextOffset()
	}
	if err := s.checkAmong(stored, nil); err != nil {
		return fmt.Errorf("of the records, %w", err)
	}
	for group, acked := range s.acked {
		delivered := map[string]bool{}
		for more := true; more; {
			var records []*nodev1.ConsumedRecord
			s.until(group+" can consume", func() (err error) { records, err = s.fetch(s.to, group, 1000); return err })
			for _, r := range records {
				delivered[record{string(r.GetKey()), string(r.GetValue()), r.GetTime().AsTime()}.String()] = true
			}
			more = len(records) > 0
		}
		if err := s.checkAmong(delivered, acked); err != nil {
			return fmt.Errorf("of the deliveries to group %s, %w", group, err)
		}
	}
	return nil
}

// checkAmong checks that found has every record of the ledger, except those at some offsets.
func (s *logScenario) checkAmong(found map[string]bool, except map[uint64]bool) error {
	missing := map[string]string{}
	for offset, r := range s.records {
		if !except[uint64(offset)] && !found[r.String()] {
			missing[fmt.Sprint(offset)] = r.String()
		}
	}
	return differences(nil, missing)
}
