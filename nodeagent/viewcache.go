package nodeagent

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// cachedView is the stored form of a View, which lets the agent start without controllers.
type cachedView struct {
	Revision cluster.Revision
	Nodes    []cluster.Node
	// Topics is stored only by older releases. Otherwise each topic has a key of its own, so that a change of the view
	// does not rewrite them all.
	Topics      []cluster.Topic
	Assignments []cluster.Assignment
	Controllers []cluster.Controller
	Settings    cluster.Settings
	Restored    cluster.Restored
}

const (
	cacheKey          = cachePrefix + "view"
	cachedTopicPrefix = cachePrefix + "topic/"
)

func cachedTopicKey(id cluster.TopicID) []byte { return fmt.Append(nil, cachedTopicPrefix, uint64(id)) }

// viewCache mirrors the keys under cachedTopicPrefix. topics is nil until the first save.
type viewCache struct {
	sync.Mutex
	topics map[cluster.TopicID]cluster.Topic
}

// SaveView replaces the cached view. The write is not synced, because safety depends only on the markers.
func (db *DB) SaveView(v *View, self cluster.NodeID) error {
	return db.saveCachedView(newCachedView(v, self), pebble.NoSync)
}

func newCachedView(v *View, self cluster.NodeID) cachedView {
	return cachedView{
		Revision: v.Revision, Settings: v.Settings, Assignments: v.Owned(self), Restored: v.Restored,
		Nodes:  slices.Collect(maps.Values(v.Nodes)),
		Topics: v.listedTopics(), Controllers: slices.Collect(maps.Values(v.Controllers)),
	}
}

func (db *DB) saveCachedView(c cachedView, opts *pebble.WriteOptions) (err error) {
	db.cache.Lock()
	defer db.cache.Unlock()
	b := db.pebble.NewBatch()
	defer b.Close()
	if db.cache.topics == nil {
		err = b.DeleteRange([]byte(cachedTopicPrefix), prefixEnd(cachedTopicPrefix), nil)
	}
	topics := make(map[cluster.TopicID]cluster.Topic, len(c.Topics))
	for _, t := range c.Topics {
		if topics[t.ID] = t; db.cache.topics[t.ID] != t {
			err = errors.Join(err, b.Set(cachedTopicKey(t.ID), []byte(encodeTopic(t)), nil))
		}
	}
	for id := range db.cache.topics {
		if _, kept := topics[id]; !kept {
			err = errors.Join(err, b.Delete(cachedTopicKey(id), nil))
		}
	}
	c.Topics = nil
	data, failed := json.Marshal(c)
	if err = errors.Join(err, failed, b.Set([]byte(cacheKey), data, nil)); err == nil {
		err = b.Commit(opts)
	}
	if err != nil {
		return fmt.Errorf("write the cached view: %w", err)
	}
	db.cache.topics = topics
	return nil
}

// LoadView returns the cached view as a list of changes, and its revision. The list is nil if there is no cache.
func (db *DB) LoadView() ([]cluster.Change, cluster.Revision, error) {
	data, err := db.get(cacheKey)
	if err != nil || data == nil {
		return nil, 0, err
	}
	c := cachedView{Settings: cluster.DefaultSettings()} // an older release did not cache every setting
	if err := json.Unmarshal(data, &c); err != nil {
		return nil, 0, fmt.Errorf("decode the cached view: %w", err)
	}
	if c.Topics == nil {
		err := db.scan(cachedTopicPrefix, func(_ string, value []byte) error {
			c.Topics = append(c.Topics, cluster.Topic{})
			return json.Unmarshal(value, &c.Topics[len(c.Topics)-1])
		})
		if err != nil {
			return nil, 0, fmt.Errorf("decode the cached topics: %w", err)
		}
	}
	out := []cluster.Change{{Settings: &c.Settings}, {Restored: &c.Restored}}
	for i := range c.Nodes {
		out = append(out, cluster.Change{Node: &c.Nodes[i]})
	}
	for i := range c.Topics {
		out = append(out, cluster.Change{Topic: &c.Topics[i]})
	}
	for i := range c.Assignments {
		out = append(out, cluster.Change{Assignment: &c.Assignments[i]})
	}
	for i := range c.Controllers {
		out = append(out, cluster.Change{Controller: &c.Controllers[i]})
	}
	return out, c.Revision, nil
}
