package transfer

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Marker is the source's durable record that a move may take over one specific copy. It lets the node fence that copy
// after a restart.
type Marker struct {
	Partition   cluster.PartitionID `json:"partition"`
	MoveID      cluster.MoveID      `json:"move_id"`
	Destination cluster.NodeID      `json:"destination"`
	// Identity identifies the copy.
	Identity store.Identity `json:"identity"`
	// Served means that the destination has started the partition's service. It is not recorded for logs.
	Served bool `json:"served,omitempty"`
	// SalvageAt is the offset at which salvage resumes, or zero if it has not started. Salvaged means that it has
	// finished.
	SalvageAt cluster.Offset `json:"salvage_at,omitempty"`
	Salvaged  bool           `json:"salvaged,omitempty"`
	// SalvageEpoch is the epoch of the outcome that salvage acted on. It rises if the promoted copy is lost.
	SalvageEpoch cluster.Epoch `json:"salvage_epoch,omitempty"`
	// Matched is the offset below which salvage has skipped the records, because a comparison found them on the owner.
	Matched cluster.Offset `json:"matched,omitempty"`
	// Resalvaged means that the promoted copy has lost records that salvage had skipped. Salvage then starts at
	// ResalvageFrom.
	Resalvaged    bool           `json:"resalvaged,omitempty"`
	ResalvageFrom cluster.Offset `json:"resalvage_from,omitempty"`
	// Damage describes data that salvage could not read. Only an operator can remove such a copy.
	Damage string `json:"damage,omitempty"`
	// NothingRestored means that the copy was salvaged after its audit had failed, and that the owner lacked no record.
	NothingRestored bool `json:"nothing_restored,omitempty"`
	// Audit is AuditNone if an older release made the marker. AuditDetail is the result so far; see cluster.Audit.
	Audit       cluster.AuditState `json:"audit,omitempty"`
	AuditDetail string             `json:"audit_detail,omitempty"`
	// Retention is the log's retention when its audit ended, or zero if it had none.
	Retention time.Duration `json:"retention,omitempty"`
	// AuditAt is the offset at which the audit of a log resumes.
	AuditAt cluster.Offset `json:"audit_at,omitempty"`
	// FrozenHWM is the copy's high watermark, if KnowsHWM is set. It comes from the final manifest, and the audit
	// raises it if the copy's files end later. A restart before the audit loses it.
	FrozenHWM cluster.Offset `json:"frozen_hwm,omitempty"`
	KnowsHWM  bool           `json:"knows_hwm,omitempty"`

	// refusal is why the owner had long refused to confirm its copy. It is set on a marker that is being removed.
	refusal string
}

const (
	outboundPrefix = "outbound/"
	movePrefix     = "move/"
	// markerVersion is the first byte of an encoded marker. In version 1, JSON follows.
	markerVersion = 1
)

func journalKey(prefix string, p cluster.PartitionID, move cluster.MoveID) string {
	return fmt.Sprintf("%s%d/%d/%d", prefix, p.Topic, p.Index, move)
}

func (m Marker) key() string { return journalKey(outboundPrefix, m.Partition, m.MoveID) }

func (m Marker) encode() ([]byte, error) {
	b, err := json.Marshal(m)
	return append([]byte{markerVersion}, b...), err
}

func decodeMarker(b []byte) (Marker, error) {
	var m Marker
	if len(b) == 0 || b[0] != markerVersion {
		return m, cluster.Errorf(cluster.ReasonCorrupt, "outbound marker: unknown format")
	}
	if err := json.Unmarshal(b[1:], &m); err != nil {
		return m, cluster.Errorf(cluster.ReasonCorrupt, "outbound marker: %v", err)
	}
	if m.MoveID == 0 || m.Partition.Topic == 0 {
		return m, cluster.Errorf(cluster.ReasonCorrupt, "outbound marker without partition or move")
	}
	return m, nil
}
