package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// healthz says that the process serves; it does not ask whether it is useful.
func (s *Server) healthz(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, http.StatusOK, map[string]any{"status": "ok", "controller": s.deps.Controller.Config().Name})
}

// notReady says why this controller can't answer requests; nothing when it can.
func (s *Server) notReady() []string {
	reasons := []string{}
	select {
	case <-s.stopping:
		reasons = append(reasons, "this controller is stopping")
	default:
	}
	select {
	case <-s.deps.Backend.Done():
		reason := "consensus has stopped"
		if err := s.deps.Backend.Err(); err != nil {
			reason += ": " + err.Error()
		}
		reasons = append(reasons, reason)
	default:
		if st := s.deps.Backend.Status(); st.Leader == 0 {
			reasons = append(reasons, "no leader is known"+report.NoLeaderDetail(st))
		}
	}
	return append(reasons, s.deps.Controller.Problems()...)
}

// readyz says whether this controller can answer requests, and why not.
func (s *Server) readyz(w http.ResponseWriter, _ *http.Request) {
	reasons := s.notReady()
	status, code := "ready", http.StatusOK
	if len(reasons) > 0 {
		status, code = "not ready", http.StatusServiceUnavailable
	}
	writeJSON(w, code, map[string]any{
		"status": status, "reasons": reasons, "uptime": time.Since(s.started).Round(time.Second).String(),
	})
}

func writeJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // the client has gone when this fails
}

// GetControllerState answers for this controller alone, whether it leads or not.
func (s *Server) GetControllerState(
	_ context.Context, req *planev1.GetControllerStateRequest,
) (*planev1.GetControllerStateResponse, error) {
	st := s.deps.Backend.Status()
	res := &planev1.GetControllerStateResponse{
		Name: string(s.deps.Controller.Config().Name), AppliedIndex: s.deps.Machine.AppliedIndex(), Term: st.Term,
		StartedAt: timestamppb.New(s.started), Version: s.deps.Controller.Config().Version,
		Level: uint32(fsm.NewestLevel), Problems: s.deps.Controller.Problems(),
	}
	for _, m := range st.Members {
		if m.ID == st.Leader {
			res.Leader = m.Name
		}
	}
	if req.GetStateHash() {
		// The hash names its revision: the state may have gone on since.
		hash, rev, err := s.deps.Machine.StateHash()
		if err != nil {
			return nil, fmt.Errorf("hash the state: %w", err)
		}
		res.StateHash, res.Revision = hash, uint64(rev)
		return res, nil
	}
	res.Revision = uint64(fsm.Get(s.deps.Machine, fsm.Reader.Revision))
	return res, nil
}
