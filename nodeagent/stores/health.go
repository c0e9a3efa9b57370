package stores

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/health"
)

// Problems returns the problems that the stores have detected. It implements health.Reporter.
func (s *Stores) Problems() (out []health.Problem) {
	if r, ok := s.log.(health.Reporter); ok {
		out = append(out, r.Problems()...)
	}
	for _, other := range s.others {
		if r, ok := other.(health.Reporter); ok {
			out = append(out, r.Problems()...)
		}
	}
	return out
}

// Roots returns the directories that contain the stores other than the log. They may be on separate disks.
func (s *Stores) Roots() (out []string) {
	for _, other := range s.others {
		if r, ok := other.(interface{ Root() string }); ok && !slices.Contains(out, r.Root()) {
			out = append(out, r.Root())
		}
	}
	return out
}
