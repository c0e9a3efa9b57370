package directory

import (
	"sync"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// nameTable maps each name that the driver may have open to its partition. A topic that is deleted and created again
// reuses the names, but not the partition IDs. The zero value is empty, and it is safe for concurrent use.
type nameTable struct {
	users sync.Map // from string to cluster.PartitionID
}

// acquire gives a free name to p, and reports whether p holds it.
func (t *nameTable) acquire(name string, p cluster.PartitionID) bool {
	user, _ := t.users.LoadOrStore(name, p)
	return user == p
}

// assign gives a name to p, even if another partition holds it.
func (t *nameTable) assign(name string, p cluster.PartitionID) { t.users.Store(name, p) }

// takenByOther reports whether a partition other than p holds the name.
func (t *nameTable) takenByOther(name string, p cluster.PartitionID) bool {
	user, taken := t.users.Load(name)
	return taken && user != p
}

// release frees a name if p holds it.
func (t *nameTable) release(name string, p cluster.PartitionID) { t.users.CompareAndDelete(name, p) }
