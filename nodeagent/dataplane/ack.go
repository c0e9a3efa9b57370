package dataplane

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// Ack forwards acknowledgements to the owners of their partitions.
func (h dataHandler) Ack(ctx context.Context, req *nodev1.AckRequest) (*nodev1.AckResponse, error) {
	out, err := h.s.settle(ctx, req.GetTopic(), req.GetReceipts(),
		func(ctx context.Context, at *peer, receipts []string) (uint32, []*nodev1.ReceiptError, error) {
			resp, err := at.client.AckOwned(ctx, &nodev1.AckOwnedRequest{Receipts: receipts})
			return resp.GetAcked(), resp.GetErrors(), err
		})
	if err != nil {
		return nil, err
	}
	return &nodev1.AckResponse{Acked: out.done, Errors: out.errors}, nil
}

// Extend forwards reservation extensions to the owners of their partitions.
func (h dataHandler) Extend(ctx context.Context, req *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error) {
	visibility, err := visibilityOf(req.GetVisibilityTimeout(), h.s.cfg)
	if err != nil {
		return nil, err
	}
	out, err := h.s.settle(ctx, req.GetTopic(), req.GetReceipts(), extending(visibility))
	if err != nil {
		return nil, err
	}
	return &nodev1.ExtendResponse{Extended: out.done, Errors: out.errors}, nil
}

// settleCall acknowledges or extends receipts at one owner. It returns the number that succeeded and the failures.
type settleCall func(ctx context.Context, at *peer, receipts []string) (uint32, []*nodev1.ReceiptError, error)

// extending returns a settleCall that extends reservations by visibility. Zero releases them.
func extending(visibility time.Duration) settleCall {
	return func(ctx context.Context, at *peer, receipts []string) (uint32, []*nodev1.ReceiptError, error) {
		resp, err := at.client.ExtendOwned(ctx, &nodev1.ExtendOwnedRequest{
			Receipts: receipts, VisibilityTimeout: durationpb.New(visibility),
		})
		return resp.GetExtended(), resp.GetErrors(), err
	}
}

// settle validates a request, and forwards its receipts to their owners.
func (s *Service) settle(ctx context.Context, name string, texts []string, call settleCall) (*receiptResults, error) {
	if err := cluster.ValidateTopicName(name); err != nil {
		return nil, err
	}
	if err := s.deps.Allow(ctx, false, name); err != nil {
		return nil, err
	}
	if len(texts) == 0 {
		return nil, cluster.Invalid("receipts", "at least one receipt is needed")
	}
	if len(texts) > MaxReceipts {
		return nil, cluster.Invalid("receipts", "%d receipts; at most %d are allowed", len(texts), MaxReceipts)
	}
	topic, err := s.router.Await(ctx, name)
	if err != nil {
		return nil, err
	}
	return s.settleAtOwners(ctx, topic, texts, call), nil
}

const (
	// flipPatience is how long receipts that meet NOT_OWNER are sent again. Around a flip, the routes may name a source
	// that has stopped, or a new owner that has not opened the log yet.
	flipPatience = time.Second
	// maxFlipBackoff bounds the pause between those attempts.
	maxFlipBackoff = 50 * time.Millisecond
)

// settleAtOwners sends receipts to their owners. It resends the receipts that are refused with NOT_OWNER for up to
// flipPatience, because their partition may be changing owners.
func (s *Service) settleAtOwners(
	ctx context.Context, topic cluster.Topic, texts []string, call settleCall,
) *receiptResults {
	out := s.settleOnce(ctx, topic, texts, call)
	notOwner := func(e *nodev1.ReceiptError) bool { return e.GetReason() == cluster.ReasonNotOwner.String() }
	for tries, end := 1, time.Now().Add(flipPatience); slices.ContainsFunc(out.errors, notOwner); tries++ {
		now := time.Now()
		if now.After(end) || !wait(ctx, s.life.Done(), now.Add(min(backoff(tries), maxFlipBackoff))) {
			break
		}
		var again []string
		for _, e := range out.errors {
			if notOwner(e) {
				again = append(again, e.GetReceipt())
			}
		}
		next := s.settleOnce(ctx, topic, again, call)
		out.errors = slices.DeleteFunc(out.errors, notOwner)
		out.add(next.done, next.errors...)
	}
	return out
}

func (s *Service) settleOnce(
	ctx context.Context, topic cluster.Topic, texts []string, call settleCall,
) *receiptResults {
	out := &receiptResults{}
	owners := parseReceipts(texts, func(r receipt) (*peer, error) {
		if r.partition.Topic != topic.ID {
			return nil, cluster.Invalid("receipts",
				"the receipt does not belong to topic %q, or the topic was deleted and recreated", topic.Name)
		}
		route, ok := s.router.Route(r.partition)
		if !ok {
			return nil, cluster.Errorf(cluster.ReasonNotFound, "the receipt's partition has no known owner")
		}
		return s.peers.to(route), nil
	}, out)
	each(maps.All(owners), func(to *peer, receipts []parsedReceipt) {
		texts := make([]string, len(receipts))
		for i, r := range receipts {
			texts[i] = r.text
		}
		var n uint32
		var errs []*nodev1.ReceiptError
		err := to.call(ctx, s.cfg.RequestTimeout, func(ctx context.Context) (err error) {
			n, errs, err = call(ctx, to, texts)
			return err
		})
		if err != nil && !to.local {
			// Retrying is safe, because acknowledgements are idempotent.
			err = cluster.Unavailable(cluster.CauseOwnerUnavailable,
				"the partition's owner at %s does not answer; repeat the request", to.address)
		}
		if err != nil {
			out.refuse(err, receipts...)
			return
		}
		out.add(n, errs...)
	})
	return out
}
