package rest

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	connectv1 "connectrpc.com/connect"
	"connectrpc.com/grpchealth"

	"github.com/naradctl/naradctl-plane/internal/rpc/budget"
)

// NewHealth returns the gRPC health service and its path. Like /readyz, it reports the named services and the whole
// process (the empty name) as serving while ready returns no reasons.
func NewHealth(ready func() []string, services ...string) (string, http.Handler) {
	return grpchealth.NewHandler(health{ready, services}, connectv1.WithReadMaxBytes(budget.Free))
}

type health struct {
	ready    func() []string
	services []string
}

// Check implements grpchealth.Checker.
func (h health) Check(_ context.Context, r *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if r.Service != "" && !slices.Contains(h.services, r.Service) {
		return nil, connectv1.NewError(connectv1.CodeNotFound, fmt.Errorf("unknown service %q", r.Service))
	}
	if len(h.ready()) > 0 {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
	}
	return &grpchealth.CheckResponse{Status: grpchealth.StatusServing}, nil
}
