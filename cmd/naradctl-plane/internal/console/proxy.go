package console

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/rpc/spelling"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

const (
	maxRequestBytes = 64 << 10
	// callTimeout leaves time for the preflight checks of a dry run.
	callTimeout = 30 * time.Second
)

func reads(c *client.Client) []connect.Method {
	return []connect.Method{
		forward(planev1connect.ClusterServiceGetClusterStatusProcedure, c.Cluster().GetClusterStatus),
		forward(planev1connect.ClusterServiceGetSettingsProcedure, c.Cluster().GetSettings),
		forward(planev1connect.ClusterServiceListControllersProcedure, c.Cluster().ListControllers),
		forward(planev1connect.ClusterServiceListEventsProcedure, c.Cluster().ListEvents),
		forward(planev1connect.ClusterServiceListMembersProcedure, c.Cluster().ListMembers),
		forward(planev1connect.ClusterServiceListMovesProcedure, c.Cluster().ListMoves),
		forward(planev1connect.ClusterServicePlanMovesProcedure, c.Cluster().PlanMoves),
		forward(planev1connect.ClusterServiceExplainPartitionProcedure, c.Cluster().ExplainPartition),
		forward(planev1connect.TopicServiceDescribeTopicProcedure, c.Topics().DescribeTopic),
		forward(planev1connect.DirectoryServiceListCopiesProcedure, c.Directories().ListCopies),
		forward(planev1connect.InventoryServiceListPartitionsProcedure, c.Inventory().ListPartitions),
		forward(planev1connect.InventoryServiceListTopicSummariesProcedure, c.Inventory().ListTopicSummaries),
		forward(planev1connect.UpgradeServiceGetUpgradeProcedure, c.Upgrade().GetUpgrade),
		forward(planev1connect.AccessServiceListAccessProcedure,
			func(ctx context.Context, req *planev1.ListAccessRequest) (*planev1.ListAccessResponse, error) {
				list, err := c.Access().ListAccess(ctx, req)
				// Pass on only the caller's role. The page does not use the list of grants.
				return &planev1.ListAccessResponse{CallerRole: list.GetCallerRole()}, err
			}),
		forward(nodev1connect.GroupServiceListGroupsProcedure,
			func(ctx context.Context, req *nodev1.ListGroupsRequest) (*nodev1.ListGroupsResponse, error) {
				list, err := c.Groups().ListGroups(ctx, req)
				QualifyLag(list)
				return list, err
			}),
	}
}

// QualifyLag marks a list of consumer groups as incomplete if it comes from an agent before 0.4. Such an agent silently
// omits unread partitions and queued records from the lag.
func QualifyLag(list *nodev1.ListGroupsResponse) {
	if len(list.GetGroups()) > 0 && list.Unread == nil {
		list.Unavailable = append(list.Unavailable,
			"the agent that answered runs an earlier version, which omits unread partitions and queued records")
	}
}

func actions(c *client.Client) []connect.Method {
	return []connect.Method{
		forward(planev1connect.ClusterServiceDecommissionProcedure, c.Cluster().Decommission),
		forward(planev1connect.ClusterServiceCancelDecommissionProcedure, c.Cluster().CancelDecommission),
		forward(planev1connect.ClusterServiceSetMaintenanceProcedure, c.Cluster().SetMaintenance),
		forward(planev1connect.ClusterServiceStartMoveProcedure, c.Cluster().StartMove),
		forward(planev1connect.ClusterServiceCancelMoveProcedure, c.Cluster().CancelMove),
		forward(planev1connect.ClusterServiceRetryMoveProcedure, c.Cluster().RetryMove),
		forward(planev1connect.ClusterServiceUpdateSettingsProcedure, c.Cluster().UpdateSettings),
		forward(planev1connect.CutoverServiceCutOverMoveProcedure, c.Cutovers().CutOverMove),
		forward(planev1connect.EvacuationServiceEvacuateProcedure, c.Evacuations().Evacuate),
		forward(planev1connect.PlacementServicePinPartitionProcedure, c.Placement().PinPartition),
	}
}

// newProxy serves the listed calls and no others.
func newProxy(c *client.Client, readOnly bool) http.Handler {
	server := connect.NewServer()
	server.Register(reads(c)...)
	for _, action := range actions(c) {
		if readOnly {
			action.Handler = func(context.Context, connect.Spec, connect.ServerStream) error {
				return connect.NewError(connect.CodePermissionDenied, "this console was started with --read-only")
			}
		}
		server.Register(action)
	}
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxRequestBytes), connecthttp.WithCompressors(),
		connecthttp.WithCodecs(spelling.Codecs()...))
	return mux
}

func forward[Q any, R proto.Message](procedure string, call func(context.Context, *Q) (R, error)) connect.Method {
	handler := func(ctx context.Context, _ connect.Spec, stream connect.ServerStream) error {
		req := new(Q)
		if err := stream.Receive(req); err != nil {
			return err
		}
		if !permitted(req) {
			return connect.NewError(connect.CodePermissionDenied, "this change is available only in the CLI")
		}
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		res, err := call(ctx, req)
		if err != nil {
			return connect.NewError(connect.CodeOf(err), cmdline.Sprintf("%v", wire.ErrorFromConnect(err)).Inline())
		}
		if info, ok := connect.CallInfoForServerContext(ctx); ok {
			var lists proto.Message = res
			if evacuation, ok := lists.(*planev1.EvacuateResponse); ok {
				lists = evacuation.GetDrain()
			}
			info.ResponseHeader().Set(totalsHeader, paginate(lists, info.RequestHeader().Get(offsetsHeader)))
		}
		escapeText(res.ProtoReflect())
		return stream.Send(res)
	}
	return connect.Method{
		Spec: connect.Spec{StreamType: connect.StreamTypeUnary, Procedure: procedure}, Handler: handler,
	}
}

// escapeText applies cmdline.OneLine to every string value in a response. A browser would hide control characters or
// obey those that reverse text, and a copy button would carry them to a terminal.
func escapeText(m protoreflect.Message) {
	for field, value := range m.Range {
		m.Set(field, escapeValue(value))
	}
}

func escapeValue(value protoreflect.Value) protoreflect.Value {
	switch v := value.Interface().(type) {
	case string:
		return protoreflect.ValueOfString(cmdline.OneLine(v))
	case protoreflect.Message:
		escapeText(v)
	case protoreflect.List:
		for i := range v.Len() {
			v.Set(i, escapeValue(v.Get(i)))
		}
	case protoreflect.Map:
		for key, element := range v.Range {
			v.Set(key, escapeValue(element))
		}
	}
	return value
}

// permitted rejects the variants of a listed call that could lose data.
func permitted(req any) bool {
	switch req := req.(type) {
	case *planev1.CancelMoveRequest:
		return !req.GetAcceptLoss()
	case *planev1.UpdateSettingsRequest:
		s := req.GetSettings()
		return s != nil &&
			proto.Equal(s, &planev1.Settings{RebalancePaused: s.RebalancePaused, CopyRatePerNode: s.CopyRatePerNode})
	}
	return true
}
