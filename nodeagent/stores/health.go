package stores

import (
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
)

// Problems returns the problems that the stores have detected. It implements health.Reporter.
func (s *Stores) Problems() (out []health.Problem) {
	if r := s.log.abilities.Health; r != nil {
		out = append(out, r.Problems()...)
	}
	for _, other := range s.others {
		if r := other.abilities.Health; r != nil {
			out = append(out, r.Problems()...)
		}
	}
	return out
}

// Roots returns the directories that contain the stores other than the log. They may be on separate disks.
func (s *Stores) Roots() []string {
	return slices.Compact(slices.Sorted(maps.Values(s.RootsByStore())))
}

// ServesIn reports whether the store in the directory root, which Roots lists, has a partition that is open to clients.
func (s *Stores) ServesIn(root string) bool {
	for name, dir := range s.RootsByStore() {
		if dir == root && s.others[name].abilities.Directory.Serves() {
			return true
		}
	}
	return false
}

// RootsByStore returns the directory of each store other than the log.
func (s *Stores) RootsByStore() map[string]string {
	roots := map[string]string{}
	for name, other := range s.others {
		if r := other.abilities.Directory; r != nil {
			roots[name] = r.Root()
		}
	}
	return roots
}

// TrashBytes returns the size of the log's deleted files whose space is not free yet. The other stores list a copy
// until its files are gone.
func (s *Stores) TrashBytes() cluster.Bytes {
	if log := s.log.abilities.Trash; log != nil {
		return log.TrashBytes()
	}
	return 0
}
