package dataplane

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"sync"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// settleFunc acknowledges or extends one reservation.
type settleFunc func(*reservations, cluster.Offset, uint64) settlement

// parsedReceipt is a parsed receipt with its original text.
type parsedReceipt struct {
	receipt
	text string
}

// refusal converts an error to the reason and message of a per-item result.
func refusal(err error) (reason, message string) {
	if e := cluster.AsError(withDiskReason(err)); e != nil {
		return e.Reason.String(), e.Message
	}
	return cluster.ReasonBug.String(), err.Error()
}

// withDiskReason gives a reason to an error of the file system, which would otherwise be reported as a bug. It returns
// other errors unchanged.
func withDiskReason(err error) error {
	_, onFile := errors.AsType[*fs.PathError](err)
	switch {
	case cluster.AsError(err) != nil:
	case diskFull(err):
		return retryableError(cluster.ReasonLimit, "disk", "the owner's disk is full; free some space: %v", err)
	case onFile, errors.Is(err, syscall.EIO), errors.Is(err, syscall.EROFS):
		return cluster.Blocked("disk error", "the owner cannot use its disk; see \"cluster status\": %v", err)
	}
	return err
}

func diskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// receiptResults collects the results for a request's receipts. It is safe for concurrent use.
type receiptResults struct {
	mu     sync.Mutex
	done   uint32
	errors []*nodev1.ReceiptError
}

func (o *receiptResults) add(done uint32, errs ...*nodev1.ReceiptError) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.done += done
	o.errors = append(o.errors, errs...)
}

func (o *receiptResults) refuse(err error, receipts ...parsedReceipt) {
	reason, message := refusal(err)
	for _, r := range receipts {
		o.add(0, &nodev1.ReceiptError{Receipt: r.text, Reason: reason, Message: message})
	}
}

// parseReceipts groups receipts by the key that of returns. Malformed receipts and errors from of go to out.
func parseReceipts[K comparable](
	texts []string, of func(receipt) (K, error), out *receiptResults,
) map[K][]parsedReceipt {
	groups := map[K][]parsedReceipt{}
	for _, text := range texts {
		var k K
		r, err := parseReceipt(text)
		if err == nil {
			k, err = of(r)
		}
		if err != nil {
			out.refuse(err, parsedReceipt{r, text})
			continue
		}
		groups[k] = append(groups[k], parsedReceipt{r, text})
	}
	return groups
}

// settleOwned applies fn to receipts of this node's partitions. Acknowledgements that it counts are durable.
func (s *Service) settleOwned(
	ctx context.Context, texts []string, fn settleFunc,
) (uint32, []*nodev1.ReceiptError, error) {
	if err := s.enter(); err != nil {
		return 0, nil, err
	}
	defer s.leave()
	if len(texts) > MaxReceipts {
		return 0, nil, cluster.Invalid("receipts", "%d receipts; at most %d are allowed", len(texts), MaxReceipts)
	}
	type key struct {
		partition cluster.PartitionID
		group     string
	}
	var out receiptResults
	groups := parseReceipts(texts, func(r receipt) (key, error) { return key{r.partition, r.group}, nil }, &out)
	each(maps.All(groups), func(k key, receipts []parsedReceipt) {
		s.owned.settle(ctx, k.partition, k.group, receipts, fn, &out)
	})
	return out.done, out.errors, ctx.Err()
}

// settle applies fn to the receipts of one group and partition, and then persists the group's position.
func (op *ownedPartitions) settle(
	ctx context.Context, p cluster.PartitionID, name string, receipts []parsedReceipt, fn settleFunc,
	out *receiptResults,
) {
	o, err := op.get(p)
	if err != nil {
		out.refuse(err, receipts...)
		return
	}
	o.awaitHandover(ctx)
	g, err := o.group(name, false, op.cfg)
	if err != nil {
		out.refuse(err, receipts...)
		return
	}
	var done []parsedReceipt
	for _, r := range receipts {
		if g == nil || r.epoch < g.firstEpoch || r.epoch > o.epoch {
			out.refuse(cluster.Errorf(cluster.ReasonStaleReceipt,
				"the receipt is from epoch %d, but partition %s was reopened at epoch %d; "+
					"the record may be delivered again",
				r.epoch, p, o.epoch), r)
			continue
		}
		if err := o.settle(g, r.receipt, fn); err != nil {
			out.refuse(err, r)
			continue
		}
		done = append(done, r)
	}
	if len(done) == 0 {
		return
	}
	g.wake(op.now())
	if err := g.commit(o.log); err != nil {
		out.refuse(err, done...)
		return
	}
	out.add(uint32(len(done)))
}

// settle applies fn to one reservation, in memory.
func (o *ownedPartition) settle(g *group, r receipt, fn settleFunc) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := o.checkServing(); err != nil {
		return err
	}
	if fn(g.mu.res, r.offset, r.nonce) == settleStale {
		return cluster.Errorf(cluster.ReasonStaleReceipt,
			"offset %d of partition %s is no longer reserved by this receipt", r.offset, o.partition)
	}
	return nil
}
