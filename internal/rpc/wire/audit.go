package wire

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// AuditToProto converts the result of an audit. The API's states start at one, because zero means unspecified.
func AuditToProto(a cluster.Audit) *planev1.MoveAudit {
	return &planev1.MoveAudit{State: planev1.AuditState(a.State) + 1, Detail: a.Detail}
}

// AuditFromProto is the inverse of AuditToProto. A missing result means that the move is not audited.
func AuditFromProto(m *planev1.MoveAudit) cluster.Audit {
	return cluster.Audit{State: cluster.AuditState(max(m.GetState(), 1) - 1), Detail: m.GetDetail()}
}
