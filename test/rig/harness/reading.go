package harness

import (
	"context"
	"errors"
	"fmt"
	"time"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// readingTimeout bounds FindLost.
const readingTimeout = 3 * time.Minute

// FindLost reads each topic that has undelivered records, so that the ledger can tell lost records from unread ones.
// The producers must have stopped. It usually follows a timeout, so it outlasts the deadline of ctx.
func (l *Load) FindLost(ctx context.Context, api *API) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, readingTimeout)
	defer cancel()
	for _, topic := range l.Ledger.outstandingTopics() {
		if _, err := l.ReadAll(ctx, api, topic); err != nil {
			return fmt.Errorf("cannot tell whether the unread records of %s are lost: %w", topic, err)
		}
	}
	return nil
}

// ReadAll reads every partition of a topic to its end, without a consumer group. The producers must have stopped. It
// returns the tally of that reading, whose duplicates are stored twice rather than redelivered. The load's ledger then
// counts the undelivered records that the topic lacks as lost.
func (l *Load) ReadAll(ctx context.Context, api *API, topic string) (Tally, error) {
	if err := api.awaitEmptyQueues(ctx); err != nil {
		return Tally{}, err
	}
	reading := l.Ledger.of(topic)
	for index, partitions := uint32(0), uint32(1); index < partitions; index++ {
		for next, end := uint64(0), uint64(1); next < end; {
			page, err := l.peek(ctx, topic, index, next)
			if err != nil {
				return Tally{}, err
			}
			for _, r := range page.GetRecords() {
				reading.Delivered(r.GetValue())
			}
			partitions, next, end = page.GetPartitions(), page.GetNextOffset(), page.GetEndOffset()
		}
	}
	absent := reading.undelivered()
	reading.markAbsent(absent)
	l.Ledger.markAbsent(absent)
	return reading.Tally(), nil
}

// peek reads one page from whichever agent answers.
func (l *Load) peek(ctx context.Context, topic string, index uint32, from uint64) (*nodev1.PeekResponse, error) {
	req := &nodev1.PeekRequest{Topic: topic, Partition: index, Offset: int64(from), MaxRecords: 10_000}
	var page *nodev1.PeekResponse
	agent := 0
	err := Poll(ctx, fmt.Sprintf("read %s/%d", topic, index), func() (err error) {
		attempt, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		page, err = l.dialer.Log(l.agent(agent)).Peek(attempt, req)
		agent++
		return err
	})
	return page, err
}

// awaitEmptyQueues waits until every agent reports an empty ingress queue in a heartbeat that it sent after this call.
func (a *API) awaitEmptyQueues(ctx context.Context) error {
	for range 2 { // the first heartbeat to arrive may have been sent earlier
		began := time.Now()
		err := Poll(ctx, "the ingress queues are empty", func() error {
			waited := time.Since(began)
			members, err := a.Members(ctx)
			for id, m := range members {
				age, queued := m.GetHeartbeatAge(), m.GetIngressRecords()
				err = errors.Join(err, Check(age != nil && age.AsDuration() < waited, "%s has not reported", id),
					Check(queued == 0, "%s holds %d records", id, queued))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
