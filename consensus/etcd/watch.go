package etcd

import (
	"context"
	"fmt"
	"math"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// watch passes each batch of events to handle until the stream breaks or handle fails.
//
// It never resumes, so the caller must read the keys again. clientv3's Watch resumes silently at the last revision it
// saw; after etcd was restored from a backup that revision is in the future, and all events before it are missed.
func (b *Backend) watch(
	ctx context.Context, create *etcdserverpb.WatchCreateRequest, handle func([]*mvccpb.Event) error,
) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	client := etcdserverpb.NewWatchClient(b.cli.ActiveConnection())
	stream, err := client.Watch(ctx, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	if err != nil {
		return err
	}
	request := &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: create}
	if err := stream.Send(&etcdserverpb.WatchRequest{RequestUnion: request}); err != nil {
		return err
	}
	for {
		resp, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case resp.GetCompactRevision() != 0:
			return fmt.Errorf("etcd compacted its history up to revision %d", resp.GetCompactRevision())
		case resp.GetCanceled():
			return fmt.Errorf("etcd cancelled the watch: %s", resp.GetCancelReason())
		case len(resp.GetEvents()) == 0:
			continue
		}
		if err := handle(resp.GetEvents()); err != nil {
			return err
		}
	}
}
