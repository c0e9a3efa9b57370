package directory

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var _ extension.StandbyChecker = (*Store)(nil)

// WarmFits implements extension.StandbyChecker.
func (s *Store) WarmFits(fits string) string {
	if libraries := s.opts.extras().Libraries; libraries != nil {
		return libraries.WarmFits(fits)
	}
	return ""
}

// StandbyCheck implements extension.StandbyChecker.
func (s *Store) StandbyCheck(p cluster.PartitionID) string {
	ps := s.stateOf(p)
	sb, libraries := ps.standby.Load(), s.opts.extras().Libraries
	if sb == nil || libraries == nil {
		return ""
	}
	return strings.ToValidUTF8(libraries.Checking(ps.partition(sb.record()).Directory), "?")
}

// forbidFallback blocks a plan that would copy files to a host whose libraries differ from the source's.
func (s *Store) forbidFallback(
	ctx context.Context, p cluster.PartitionID, spec []byte, dir string, plan store.Plan,
) (store.Plan, error) {
	if plan.Warm || len(plan.Blockers) > 0 || len(spec) == 0 {
		return plan, nil
	}
	name, err := s.name(p)
	if err != nil {
		return store.Plan{}, err
	}
	libraries := s.opts.extras().Libraries
	if libraries == nil {
		return plan, nil
	}
	why, err := libraries.RequiresWarm(ctx, s.stateOf(p).partition(record{Name: name, Adopted: dir}),
		driver.Offer{Spec: spec})
	if err != nil {
		return store.Plan{}, fmt.Errorf("preflight of %s on the destination: %w", name, err)
	}
	if why == "" {
		return plan, nil
	}
	blocker := fmt.Sprintf("%s, but %s: remove that obstacle, or choose a host with the source's versions", why,
		cmp.Or(plan.Reason, "the source offers none"))
	return store.Plan{Warm: true, Blockers: []string{blocker}}, nil
}
