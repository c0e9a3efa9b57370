package cluster

// The limits of one import, which is a single entry of the consensus log.
const (
	// MaxImportedShards limits the number of directories.
	MaxImportedShards = 10_000
	// MaxImportBytes limits the total length of the paths and node IDs.
	MaxImportBytes = 2 << 20
)

// HoldsAdoptedData reports whether the topic's data existed before the topic, through an adoption or an import.
// Deleting such a topic keeps the data.
func (t Topic) HoldsAdoptedData() bool { return t.Adopted.Path != "" || t.Imported }

// CheckSupport returns a ReasonBlocked error if the topic is imported and the agent of n is too old to know that.
// Such an agent would delete a shard together with its topic. The caller checks that n has the topic's store.
func (t Topic) CheckSupport(n Node) *Error {
	if store, ok := n.Keeps(t.Store); !t.Imported || !ok || store.Imports {
		return nil
	}
	return Blocked(string(n.ID)+" runs a version before 0.9",
		"node %s cannot hold the imported shards of %s: upgrade its agent to version 0.9 or later", n.ID, t.Name)
}

// ValidateMoveDirectory returns a ReasonInvalid error unless one move could put a partition of the topic in dir. The
// shards of an imported topic cannot share Topic.Directory, but each move may choose a path.
func (t Topic) ValidateMoveDirectory(dir string) error {
	if t.Imported && dir != "" {
		return ValidateDirectory(dir)
	}
	t.Directory = dir
	return t.ValidateDirectory()
}
