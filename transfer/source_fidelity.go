package transfer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// legacyNameBytes is the longest manifest name that agents without full metadata support accept.
const legacyNameBytes = 255

// legacyCheck detects what a destination without full metadata support would lose. It is safe for concurrent use.
type legacyCheck struct {
	destination string

	mu sync.Mutex
	// directories holds every directory of the move's earlier manifests. Such a destination never removes one.
	directories map[string]bool
}

// check returns a BLOCKED error if the copy would differ from m. A nil check accepts everything.
func (c *legacyCheck) check(m store.Manifest) error {
	if c == nil || m.Tree == nil {
		return nil
	}
	loss := m.Tree.Extended
	if i := slices.IndexFunc(m.Files, func(f store.File) bool { return len(f.Name) > legacyNameBytes }); i >= 0 {
		loss = fmt.Sprintf("the path %.80s... is too long", m.Files[i].Name)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	current := make(map[string]bool, len(m.Tree.Directories))
	for _, dir := range m.Tree.Directories {
		current[dir] = true
	}
	for _, dir := range slices.Sorted(maps.Keys(c.directories)) {
		if !current[dir] {
			loss = fmt.Sprintf("the directory %q was removed during the copy", dir)
			break
		}
	}
	if loss == "" {
		c.directories = current
		return nil
	}
	text := fmt.Sprintf("%s, which the agent on %s cannot reproduce: upgrade %[2]s", loss, c.destination)
	return cluster.Blocked(text, "%s", text)
}

// noteDestination records what the destination supports. It may be upgraded between two attempts.
func (o *outbound) noteDestination(req *nodev1.BeginRequest) {
	if req.GetFullMetadata() {
		o.legacy.Store(nil)
	} else {
		o.legacy.CompareAndSwap(nil, &legacyCheck{destination: req.GetDestination()})
	}
}

// fileManifest returns the manifest of a file move, unless the destination could not reproduce it.
func (o *outbound) fileManifest(known []store.File) (store.Manifest, error) {
	if st := o.src.cfg.stores().Incremental; st != nil && o.legacy.Load() == nil {
		return st.IncrementalManifest(o.p, known)
	}
	m, err := o.src.cfg.Store.Manifest(o.p, known)
	if err != nil {
		return m, err
	}
	return m, o.legacy.Load().check(m)
}

// checkHonorsDirectory blocks a move to a chosen directory if its destination would put the copy elsewhere. The
// controllers refuse an operator's request for such a move, but a drain can start one.
func (s *Source) checkHonorsDirectory(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID, req *nodev1.BeginRequest,
) error {
	if req.GetHonorsDirectory() {
		return nil
	}
	if st, err := s.cfg.storeOf(p); st.Placing == nil {
		return err
	}
	v, err := s.cfg.readMove(ctx, p, move)
	if err != nil || !v.Current || v.Assignment.TargetDirectory == "" {
		return err
	}
	text := "the agent on " + req.GetDestination() + " cannot move data to " + v.Assignment.TargetDirectory +
		": upgrade it"
	return cluster.Blocked(text, "%s", text)
}
