package transfer

import (
	"context"
	"time"
)

// checkPoll is how often a move asks whether its standby's check has ended.
const checkPoll = 500 * time.Millisecond

// standbyCheck describes a check that the comparison before the freeze has left running on the standby, or returns "".
func (in *inbound) standbyCheck() string {
	if st := in.abilities().StandbyChecker; st != nil {
		return st.StandbyCheck(in.p)
	}
	return ""
}

// awaitCheck keeps both sides replicating until that check has ended. It may take hours and hold up replay, so it must
// neither count as a stall nor follow the source's preparation for the freeze.
func (s *standby) awaitCheck(ctx context.Context) error {
	clock := s.m.cfg.Runtime
	for checkedAt := clock.Now(); s.standbyCheck() != ""; {
		if _, err := s.poll(ctx); err != nil {
			return err
		}
		if clock.Now()-checkedAt > sourcePoll {
			if err := s.checkSource(ctx); err != nil {
				return err
			}
			checkedAt = clock.Now()
		}
		if err := sleep(ctx, clock, checkPoll); err != nil {
			return err
		}
	}
	return nil
}
