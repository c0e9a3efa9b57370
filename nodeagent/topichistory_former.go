package nodeagent

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// formerPrefix holds the last records of topics that have left the view, for as long as local copies remain. The
// records provide names for the copies, and show whether a tombstone concerns the same topic. Unlike topic records,
// former records are not claimed after a restore.
const formerPrefix = "former/"

func formerKey(id cluster.TopicID) []byte {
	return []byte(formerPrefix + strconv.FormatUint(uint64(id), 10))
}

func (db *DB) loadFormerTopics() (map[cluster.TopicID]cluster.Topic, error) {
	topics := map[cluster.TopicID]cluster.Topic{}
	return topics, db.scan(formerPrefix, func(key string, value []byte) error {
		var t cluster.Topic
		if err := json.Unmarshal(value, &t); err != nil {
			return fmt.Errorf("decode former topic %s: %w", key, err)
		}
		topics[t.ID] = t
		return nil
	})
}

// noteFormerLocked remembers topics that are about to leave the view.
func (h *topicHistory) noteFormerLocked(gone []cluster.TopicID) {
	if h.former == nil {
		h.former = map[cluster.TopicID]cluster.Topic{}
	}
	for _, id := range gone {
		h.former[id] = h.view.Topics[id]
	}
}

// pruneFormerTopics deletes the records that none of the copies needs. It first calls forget, with persisting held
// and viewMu released, so that the caller can drop its own state of the deleted topics.
func (h *topicHistory) pruneFormerTopics(copies []store.Copy, forget func(isDeleted func(cluster.TopicID) bool)) {
	h.persisting.Lock()
	defer h.persisting.Unlock()
	h.viewMu.Lock()
	unused := maps.Clone(h.former)
	for _, c := range copies {
		delete(unused, c.Partition.Topic)
	}
	for id := range unused {
		delete(h.former, id)
	}
	deleted := map[cluster.TopicID]bool{}
	for id := range unused {
		_, returned := h.view.Topics[id] // a restore can bring a topic back
		deleted[id] = !returned
	}
	h.viewMu.Unlock()
	if len(deleted) > 0 {
		forget(func(id cluster.TopicID) bool { return deleted[id] })
	}
	for _, id := range slices.Sorted(maps.Keys(unused)) {
		var err error
		if unused[id].Store == "" {
			err = h.db.dropOpenings(id)
		}
		if err == nil {
			err = h.db.pebble.Delete(formerKey(id), pebble.NoSync)
		}
		if err != nil {
			h.log.Debug("the record of a former topic stays until the next start", zap.Error(err))
		}
	}
}

// forgetUnlisted gives up a topic that only this node remembers. Its copies are then quarantined.
func (h *topicHistory) forgetUnlisted(id cluster.TopicID) {
	h.persisting.Lock()
	defer h.persisting.Unlock()
	gone := []cluster.TopicID{id}
	h.viewMu.Lock()
	unlisted := h.view.Unlisted[id]
	if unlisted {
		h.noteFormerLocked(gone)
		h.view.Forget(id)
	}
	h.viewMu.Unlock()
	if !unlisted || h.records[id] == "" {
		return
	}
	if err := h.db.saveTopics(h.records, nil, gone); err != nil {
		h.log.Warn("cannot delete the record of a removed topic", zap.Error(err))
	}
}
