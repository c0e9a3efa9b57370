package etcd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
)

// page is the maximum number of log records that one request reads.
const page = 64

// errGap means that the next record is missing, normally because the log was truncated.
var errGap = errors.New("the log has a gap")

func (b *Backend) runLog() error { return b.repeat("follow the log", b.followLog) }

// followLog applies the existing records and then watches for new ones.
func (b *Backend) followLog(ctx context.Context) error {
	if _, err := b.verifyLog(ctx); err != nil {
		return err
	}
	revision, err := b.catchUp(ctx)
	if err != nil {
		return err
	}
	return b.watch(ctx, &etcdserverpb.WatchCreateRequest{
		Key:           []byte(b.keys.log()),
		RangeEnd:      []byte(clientv3.GetPrefixRangeEnd(b.keys.log())),
		StartRevision: revision + 1,
		Filters:       []etcdserverpb.WatchCreateRequest_FilterType{etcdserverpb.WatchCreateRequest_NODELETE},
	}, func(events []*mvccpb.Event) error {
		kvs := make([]*mvccpb.KeyValue, len(events))
		for i, e := range events {
			kvs[i] = e.Kv
		}
		return b.apply(ctx, kvs)
	})
}

// catchUp applies the log up to its head, and returns the etcd revision at which it was caught up.
func (b *Backend) catchUp(ctx context.Context) (revision int64, err error) {
	for {
		applied := b.sm.AppliedIndex()
		resp, err := try(ctx, b, func(ctx context.Context) (*clientv3.TxnResponse, error) {
			return b.cli.Txn(ctx).Then(clientv3.OpGet(b.keys.head()), clientv3.OpGet(b.keys.record(applied+1),
				clientv3.WithRange(clientv3.GetPrefixRangeEnd(b.keys.log())), clientv3.WithLimit(page))).Commit()
		})
		if err != nil {
			return 0, err
		}
		head, records := resp.Responses[0].GetResponseRange().Kvs, resp.Responses[1].GetResponseRange().Kvs
		last, err := b.checkHead(head, applied)
		if err != nil {
			return 0, err
		}
		if last == applied {
			return resp.Header.Revision, nil
		}
		err = errGap
		if len(records) > 0 {
			err = b.apply(ctx, records)
		}
		if errors.Is(err, errGap) || errors.Is(err, errPartMissing) {
			err = b.restoreState(ctx)
		}
		if err != nil {
			return 0, err
		}
	}
}

// apply applies records to the state machine as one batch, skipping those already applied.
func (b *Backend) apply(ctx context.Context, kvs []*mvccpb.KeyValue) error {
	next := b.sm.AppliedIndex() + 1
	var entries []consensus.Entry
	var terms []uint64 // terms[i] is the term of entries[i]
	for _, kv := range kvs {
		r, err := decodeRecord(kv.Value)
		if err != nil {
			return fatal("%w: cannot decode %s: %w", ErrForeign, kv.Key, err)
		}
		if r.last() < next {
			continue
		}
		if r.first != next {
			return errGap
		}
		next = r.last() + 1
		if r.parts > 0 {
			command, err := io.ReadAll(&valueReader{
				ctx: ctx, b: b, prefix: b.keys.partsOf(r.first, r.term), parts: r.parts,
			})
			if err != nil {
				return err
			}
			r.commands = [][]byte{command}
		}
		for i, c := range r.commands {
			entries = append(entries, consensus.Entry{Index: r.first + uint64(i), Command: c})
			terms = append(terms, r.term)
		}
		if len(r.commands) == 0 {
			entries = append(entries, consensus.Entry{Index: r.first, Metadata: b.metadata})
			terms = append(terms, r.term)
		}
	}
	if len(entries) == 0 {
		return nil
	}
	b.noteReceived(next - 1)
	results, err := b.sm.Apply(entries)
	if err == nil && len(results) != len(entries) {
		err = fmt.Errorf("%d results for %d entries", len(results), len(entries))
	}
	if err != nil {
		return fatal("apply entries %d to %d: %w", entries[0].Index, next-1, err)
	}
	b.advanceCheckpoint(next-1, kvs[len(kvs)-1].Value)
	for i, e := range entries {
		at := entryID{terms[i], e.Index}
		if e.Metadata != nil {
			at = entryID{} // starts a term, so it must not match a stale proposal for this index
		}
		b.proposals.Applied(at, terms[i], e.Index, results[i], nil)
	}
	b.appliedTo(next-1, terms[len(terms)-1])
	return nil
}

func (b *Backend) appliedTo(index, term uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.applied, b.mu.head = index, max(b.mu.head, index)
	b.mu.appliedTerm = max(b.mu.appliedTerm, term)
	b.notifyLocked()
}

// restoreState replaces the state with the newest snapshot. It is needed when the log was truncated past this
// controller's position.
func (b *Backend) restoreState(ctx context.Context) error {
	s, err := b.newestState(ctx)
	if err != nil {
		return err
	}
	applied := b.sm.AppliedIndex()
	if s.Index <= applied {
		return fmt.Errorf("%w after index %d, and the latest snapshot is at index %d", errGap, applied, s.Index)
	}
	b.log.Info("restoring a snapshot", zap.Uint64("applied", applied), zap.Uint64("index", s.Index),
		zap.Int64("bytes", s.Bytes))
	if err := b.sm.Restore(&valueReader{ctx: ctx, b: b, prefix: s.Key, parts: s.Parts, want: &s.Hash}); err != nil {
		return fmt.Errorf("restore the snapshot of index %d: %w", s.Index, err) // the old state is intact
	}
	if of, err := ClusterOf(b.sm.Metadata()); err != nil || of != b.dir.Cluster || b.sm.AppliedIndex() != s.Index {
		return fatal("%w: the snapshot %s belongs to cluster %q at index %d",
			ErrForeign, s.Key, of, b.sm.AppliedIndex())
	}
	b.proposals.Fail(consensus.ErrOutcomeUnknown, nil)
	b.appliedTo(s.Index, 0)
	return nil
}

// newestState returns the newest snapshot's record, or the zero value if there is none.
func (b *Backend) newestState(ctx context.Context) (s stateRecord, err error) {
	resp, err := b.get(ctx, b.keys.state())
	if err != nil || len(resp.Kvs) == 0 {
		return s, err
	}
	if err := json.Unmarshal(resp.Kvs[0].Value, &s); err != nil {
		return s, fmt.Errorf("cannot decode %s: %w", b.keys.state(), err)
	}
	return s, nil
}
