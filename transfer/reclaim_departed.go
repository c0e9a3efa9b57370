package transfer

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A topic's removal ends its markers, but the old copies of a released service remain. What a marker knew about such a
// copy is journaled under departedPrefix, by the copy's identity, for as long as the copy exists.
const departedPrefix = "departed/"

// departedMarker is the journal entry that preserves a removed marker for as long as the marker's old copy exists.
type departedMarker struct {
	Marker Marker `json:"marker"`
	// Refusal is why the owner had long refused to confirm its copy.
	Refusal string `json:"refusal,omitempty"`
}

func departedKey(p cluster.PartitionID, id store.Identity) string {
	return journalKey(departedPrefix, p, cluster.MoveID(id))
}

// noteDeparted saves the entry for a marker that is being removed, if its move has flipped and its copy remains. A
// failure is only logged: it must not prevent a deletion on a full disk, and a copy without an entry counts as
// diverged.
func (s *Source) noteDeparted(m Marker) {
	if s.cfg.abilitiesOf(m.Partition).Volatile == nil || !m.Served && !m.Audit.Passed() && !m.auditFailed() {
		return
	}
	if _, remains, _ := s.cfg.copyOf(m); !remains {
		return
	}
	b, err := json.Marshal(departedMarker{Marker: m, Refusal: m.refusal})
	if err == nil {
		err = s.cfg.Journal.Save(departedKey(m.Partition, m.Identity), b)
	}
	if err != nil {
		s.cfg.logOf(m.Partition, m.MoveID).Warn("cannot journal the audit of an old copy", zap.Error(err))
	}
}

// formerDeparture describes the last move away from a copy whose markers are gone.
func (s *Source) formerDeparture(c store.Copy) (copies.Departure, error) {
	b, err := s.cfg.journaled(departedKey(c.Partition, c.Identity))
	if err != nil {
		return copies.Departure{}, err
	}
	if b == nil {
		return copies.NoDeparture(), nil
	}
	var entry departedMarker
	if err := json.Unmarshal(b, &entry); err != nil {
		return copies.Departure{}, cluster.Errorf(cluster.ReasonCorrupt, "record of an old copy: %v", err)
	}
	d := entry.Marker.departureAtRest(nil)
	d.Stalled, d.Refused = copies.Known(entry.Refusal), copies.Known(entry.Refusal != "")
	return d, nil
}

// pruneDeparted removes the entries of copies that are gone.
func (n *Node) pruneDeparted() error {
	entries, err := n.Journal.Load(departedPrefix)
	if err != nil {
		return fmt.Errorf("load %s: %w", departedPrefix, err)
	}
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		var entry departedMarker
		if json.Unmarshal(entries[key], &entry) != nil {
			continue // formerDeparture reports it
		}
		if _, remains, err := n.copyOf(entry.Marker); remains || err != nil {
			continue
		}
		if err := n.Journal.Delete(key); err != nil {
			return fmt.Errorf("remove %s: %w", key, err)
		}
	}
	return nil
}
