package nodeagent

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// heartbeatSender sends one heartbeat.
type heartbeatSender = func(
	context.Context, time.Duration, *planev1.HeartbeatRequest,
) (*planev1.HeartbeatResponse, error)

// withReplacements adds the stores' replaced files to each heartbeat, until the leader has recorded them as events.
func withReplacements(stores extension.ReplacementSource, send heartbeatSender) heartbeatSender {
	return func(
		ctx context.Context, timeout time.Duration, req *planev1.HeartbeatRequest,
	) (*planev1.HeartbeatResponse, error) {
		replacements := stores.Replacements(copiesPerHeartbeat)
		req.ReplacedFiles = nil
		for _, r := range replacements {
			req.ReplacedFiles = append(req.ReplacedFiles, &planev1.ReplacedFiles{
				Partition: wire.PartitionToProto(r.Partition), Directory: strings.ToValidUTF8(r.Directory, "?"),
				NoticedAt: timestamppb.New(r.At),
			})
		}
		res, err := send(ctx, timeout, req)
		if err == nil && !res.GetResendDeletions() {
			for _, r := range replacements {
				stores.ForgetReplacement(r)
			}
		}
		return res, err
	}
}
