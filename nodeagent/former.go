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
func (a *Agent) noteFormerLocked(gone []cluster.TopicID) {
	if a.mu.formerTopics == nil {
		a.mu.formerTopics = map[cluster.TopicID]cluster.Topic{}
	}
	for _, id := range gone {
		a.mu.formerTopics[id] = a.mu.view.Topics[id]
	}
}

// pruneFormerTopics deletes the records that none of the copies needs.
func (a *Agent) pruneFormerTopics(copies []store.Copy) {
	a.persisting.Lock()
	defer a.persisting.Unlock()
	a.mu.Lock()
	unused := maps.Clone(a.mu.formerTopics)
	for _, c := range copies {
		delete(unused, c.Partition.Topic)
	}
	for id := range unused {
		delete(a.mu.formerTopics, id)
	}
	deleted := map[cluster.TopicID]bool{}
	for id := range unused {
		_, returned := a.mu.view.Topics[id] // a restore can bring a topic back
		deleted[id] = !returned
	}
	a.mu.Unlock()
	if len(deleted) > 0 {
		isDeleted := func(id cluster.TopicID) bool { return deleted[id] }
		a.source.Prune(isDeleted)
		a.rec.forgetEpochs(isDeleted)
	}
	for _, id := range slices.Sorted(maps.Keys(unused)) {
		var err error
		if unused[id].Store == "" {
			err = a.db.dropOpenings(id)
		}
		if err == nil {
			err = a.db.pebble.Delete(formerKey(id), pebble.NoSync)
		}
		if err != nil {
			a.log.Debug("the record of a former topic stays until the next start", zap.Error(err))
		}
	}
}

// forgetUnlisted gives up a topic that only this node remembers. Its copies are then quarantined.
func (a *Agent) forgetUnlisted(id cluster.TopicID) {
	a.persisting.Lock()
	defer a.persisting.Unlock()
	gone := []cluster.TopicID{id}
	a.mu.Lock()
	unlisted := a.mu.view.Unlisted[id]
	if unlisted {
		a.noteFormerLocked(gone)
		a.mu.view.Forget(id)
	}
	a.mu.Unlock()
	if !unlisted || a.topics[id] == "" {
		return
	}
	if err := a.db.saveTopics(a.topics, nil, gone); err != nil {
		a.log.Warn("cannot delete the record of a removed topic", zap.Error(err))
	}
}

// remembersTopic reports whether the view has a topic, listed or not.
func (a *Agent) remembersTopic(id cluster.TopicID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ok := a.mu.view.Topics[id]
	return ok
}
