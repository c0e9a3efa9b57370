package nodeagent

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// openingPrefix is the key prefix of the openings, one for each partition that this node has served. An opening
// outlives the copy, because restored controllers need the opening to recognize an outdated copy elsewhere. A log's
// opening is deleted with the last trace of the topic. A service's opening is retained, because the service may have
// been released and still be running.
const openingPrefix = "opened/"

// lastOpening is the last time that this node opened a partition.
type lastOpening struct {
	Partition cluster.PartitionID `json:"partition"`
	Identity  store.Identity      `json:"identity"`
	Epoch     cluster.Epoch       `json:"epoch"`
	// TopicRemoved means that the topic has since left the view.
	TopicRemoved bool `json:"topic_removed,omitempty"`
}

func openingsOf(id cluster.TopicID) string { return fmt.Sprintf("%s%d/", openingPrefix, id) }

func openingKey(p cluster.PartitionID) string { return fmt.Sprint(openingsOf(p.Topic), p.Index) }

func (o lastOpening) write(w pebble.Writer, opts *pebble.WriteOptions) error {
	value, err := json.Marshal(o)
	if err == nil {
		err = w.Set([]byte(openingKey(o.Partition)), value, opts)
	}
	if err != nil {
		return fmt.Errorf("record the opening of partition %s: %w", o.Partition, err)
	}
	return nil
}

// RecordOpening records that a copy is about to be opened at an owner epoch. Only a service's record is synced: a log's
// predecessor has a marker, and opening thousands of logs must not take an fsync each.
func (db *DB) RecordOpening(c store.Copy, epoch cluster.Epoch, service bool) error {
	if last, err := db.openedEpoch(c.Partition); err != nil || last > 0 && last >= epoch {
		return err
	}
	o := lastOpening{Partition: c.Partition, Identity: c.Identity, Epoch: epoch}
	return o.write(db.pebble, &pebble.WriteOptions{Sync: service})
}

// openedEpoch returns the epoch of a partition's last opening, or zero if there is no valid record.
func (db *DB) openedEpoch(p cluster.PartitionID) (cluster.Epoch, error) {
	var last lastOpening
	raw, err := db.get(openingKey(p))
	if err != nil || json.Unmarshal(raw, &last) != nil {
		return 0, err
	}
	return last.Epoch, nil
}

// loadOpenings returns the openings whose keys have a prefix.
func (db *DB) loadOpenings(prefix string) (out []lastOpening, err error) {
	err = db.scan(prefix, func(key string, value []byte) error {
		var o lastOpening
		if err := json.Unmarshal(value, &o); err != nil {
			return fmt.Errorf("decode %s%s: %w", prefix, key, err)
		}
		out = append(out, o)
		return nil
	})
	return out, err
}

// markTopicRemoved adds writes to b that set TopicRemoved in each of a topic's openings.
func (db *DB) markTopicRemoved(b *pebble.Batch, id cluster.TopicID) error {
	openings, err := db.loadOpenings(openingsOf(id))
	for _, o := range openings {
		o.TopicRemoved = true
		err = errors.Join(err, o.write(b, nil))
	}
	return err
}

// dropOpenings deletes the openings that markTopicRemoved has marked, without a sync.
func (db *DB) dropOpenings(id cluster.TopicID) error {
	openings, err := db.loadOpenings(openingsOf(id))
	for _, o := range openings {
		if o.TopicRemoved {
			err = errors.Join(err, db.pebble.Delete([]byte(openingKey(o.Partition)), pebble.NoSync))
		}
	}
	return err
}

// recordOpening is called before a store opens a copy. A full or failing disk must not keep the copy from being served.
func (a *Agent) recordOpening(c store.Copy, epoch cluster.Epoch, service bool) {
	err := a.deps.Room()
	if err == nil {
		err = a.db.RecordOpening(c, epoch, service)
	}
	if err != nil {
		a.log.Debug("the opening of a partition is not recorded", zap.Stringer("partition", c.Partition),
			zap.Error(err))
	}
}
