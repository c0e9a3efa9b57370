package wire

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// AbsenceToProto converts what is known about a topic that does not exist.
func AbsenceToProto(a cluster.Absence) *planev1.TopicAbsence {
	return &planev1.TopicAbsence{
		Fate: planev1.TopicFate(a.Fate), Name: a.Name, CreatedAt: TimeToProto(a.CreatedAt),
		Revision: uint64(a.Revision), HistorySince: uint64(a.HistorySince),
	}
}

// AbsenceFromProto is the inverse of AbsenceToProto. A fate from a newer version allows no deletion.
func AbsenceFromProto(m *planev1.TopicAbsence) cluster.Absence {
	a := cluster.Absence{
		Name: m.GetName(), CreatedAt: TimeFromProto(m.GetCreatedAt()), Revision: cluster.Revision(m.GetRevision()),
		HistorySince: cluster.Revision(m.GetHistorySince()),
	}
	if _, known := planev1.TopicFate_name[int32(m.GetFate())]; known {
		a.Fate = cluster.TopicFate(m.GetFate())
	}
	return a
}
