package api

import (
	"context"
	"net/http"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/controller/internal/leader"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// framedProcedures are called for every move. They are idempotent and need no request ID.
var framedProcedures = []string{
	planev1connect.NodeServiceGetAssignmentProcedure,
	planev1connect.NodeServiceGrantHandoffProcedure,
	planev1connect.NodeServiceCompleteMoveProcedure,
	planev1connect.NodeServiceReportOpenedProcedure,
	planev1connect.NodeServiceReportReclaimedProcedure,
	planev1connect.MoveAuditServiceReportAuditProcedure,
}

// admitFrame authorizes a call that arrives in a frame. Frames cannot be forwarded, so a follower sends the caller to
// HTTP, where it also learns the leader's address.
func (s *Server) admitFrame(r *http.Request) (context.Context, error) {
	if s.deps.Admit == nil || !slices.Contains(framedProcedures, r.URL.Path) || !s.deps.Backend.Status().IsLeader() {
		return nil, connect.NewError(connect.CodeUnimplemented, "this controller serves the call only over HTTP")
	}
	ctx, err := s.deps.Admit(r)
	if err != nil {
		return nil, err
	}
	return leader.WithActor(ctx, actorOf(r.WithContext(ctx))), nil
}
