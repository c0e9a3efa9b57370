package extension

import "context"

// ShardStore extends a DirectoryStore whose partitions can be the shards of a user's own store.
type ShardStore interface {
	// HasExternalDriver reports whether the driver serves a partition only while the agent keeps that partition open.
	HasExternalDriver() bool
	// PublishedAddress returns the host:port for clients in the driver's latest description, or "".
	PublishedAddress() string
	// InspectShards examines the directories that a topic is about to import, by index, and modifies nothing. An error
	// concerns the whole store, and may come with results.
	InspectShards(ctx context.Context, topic string, dirs map[uint32]string) (map[uint32]InspectedShard, error)
	// CheckCloses reports whether InspectRestored would close a copy that is served, or is about to be served again.
	CheckCloses(partition string) bool
}

// InspectedShard is the result of ShardStore.InspectShards for one directory.
type InspectedShard struct {
	// Err is why the directory cannot be imported.
	Err error
	// Users are the processes that use the directory. Hindrances would block a move.
	Users, Hindrances []string
	// DirectoryID is equal for two paths of one directory, and differs between hosts. It is empty if it is unknown.
	DirectoryID string
}
