package etcdraft

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

const identityLimit = 1 << 20

// findBootstrap returns the bootstrap record for an initial member. Either all initial members are reached and derive
// the same record, or it is adopted from a member that already has it.
func (n *Node) findBootstrap(ctx context.Context, sm consensus.StateMachine) (*raftv1.Bootstrap, error) {
	if boot := n.dir.bootstrap(); boot != nil {
		return boot, nil // saved before a crash
	}
	if raw := sm.Metadata(); raw != nil && sm.AppliedIndex() == BootstrapIndex {
		ms, err := decodeMembership(raw)
		if err != nil {
			return nil, err
		}
		return bootstrapOf(ms.clusterID, ms.sorted()), nil // applied before a crash
	}
	peers := n.cfg.InitialMembers
	if len(peers) == 0 {
		peers = []Peer{{Name: n.cfg.Name, Address: n.cfg.AdvertiseAddress}}
	}
	return n.poll(ctx, peers)
}

// poll queries all peers in rounds until two consecutive rounds yield the same record. One round is not enough: a
// member wiped between two other members' rounds would give them different records.
func (n *Node) poll(ctx context.Context, peers []Peer) (*raftv1.Bootstrap, error) {
	var previous *raftv1.Bootstrap
	var complained time.Time
	for {
		ids, missing := n.identities(ctx, peers)
		boot, err := n.conclude(peers, ids)
		switch {
		case err != nil:
			return nil, err
		case boot != nil && (proto.Equal(boot, previous) || len(peers) == 1):
			return boot, nil
		case len(missing) > 0 && time.Since(complained) > 5*time.Second:
			complained = time.Now()
			n.log.Info("waiting for the other initial members", zap.Strings("missing", missing))
		}
		previous = boot
		if !backoff.Sleep(ctx, n.cfg.TickInterval) {
			return nil, fmt.Errorf("wait for the other initial members (missing: %s): %w",
				strings.Join(missing, "; "), ctx.Err())
		}
	}
}

// identities queries all peers concurrently. missing lists the peers that did not answer, with the errors.
func (n *Node) identities(ctx context.Context, peers []Peer) (ids []*raftv1.Identity, missing []string) {
	ids = make([]*raftv1.Identity, len(peers))
	errs := make([]error, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		if p.Name == n.cfg.Name {
			ids[i] = &raftv1.Identity{Name: n.cfg.Name, StoreId: n.dir.storeID, Address: n.cfg.AdvertiseAddress}
			continue
		}
		wg.Go(func() { ids[i], errs[i] = n.identity(ctx, p) })
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			missing = append(missing, fmt.Sprintf("%s: %v", peers[i].Name, err))
		}
	}
	return ids, missing
}

func (n *Node) identity(ctx context.Context, p Peer) (*raftv1.Identity, error) {
	id, _, err := n.transport.identityAt(ctx, p.Address)
	if err != nil {
		return nil, err
	}
	if id.GetName() != p.Name {
		return nil, fmt.Errorf("%s identifies as %q but is listed as %q; check initial_members",
			p.Address, id.GetName(), p.Name)
	}
	return id, nil
}

// conclude derives the bootstrap record from the peers' identities. It returns nil if some are missing.
func (n *Node) conclude(peers []Peer, ids []*raftv1.Identity) (*raftv1.Bootstrap, error) {
	members := make([]*raftv1.Member, 0, len(peers))
	for i, id := range ids {
		if id == nil {
			continue
		}
		if id.GetClusterId() != "" {
			boot := &raftv1.Bootstrap{ClusterId: id.GetClusterId(), Members: id.GetMembers()}
			return n.acceptBootstrap(boot, peers[i].Name)
		}
		members = append(members, &raftv1.Member{
			Name: id.GetName(), RaftId: uint64(i + 1), Address: id.GetAddress(), StoreId: id.GetStoreId(),
		})
	}
	if len(members) < len(peers) {
		return nil, nil
	}
	boot := &raftv1.Bootstrap{Members: members}
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(boot)
	if err != nil {
		return nil, fmt.Errorf("encode the bootstrap record: %w", err)
	}
	sum := sha256.Sum256(raw)
	boot.ClusterId = hex.EncodeToString(sum[:16])
	return boot, nil
}

// acceptBootstrap accepts the bootstrap record of an already bootstrapped peer, provided that it lists this store.
func (n *Node) acceptBootstrap(boot *raftv1.Bootstrap, from string) (*raftv1.Bootstrap, error) {
	i := slices.IndexFunc(boot.GetMembers(), func(m *raftv1.Member) bool { return m.GetName() == n.cfg.Name })
	if i < 0 || boot.GetMembers()[i].GetStoreId() != n.dir.storeID {
		return nil, n.refuseForeign(boot, "controller "+from)
	}
	return boot, nil
}

// refuseForeign returns the error for a fresh directory that is not the one that the cluster knows under this name.
func (n *Node) refuseForeign(boot *raftv1.Bootstrap, by string) error {
	remedy := fmt.Sprintf("run `%s` against a running controller, then start this one with --join",
		cmdline.ControllersRemove.With(n.cfg.Name, "--force"))
	for _, m := range boot.GetMembers() {
		if m.GetName() == n.cfg.Name {
			if n.runsElsewhere(m) {
				return &misnamedError{fmt.Sprintf("controller %s runs at %s with another data directory: "+
					"give this one a different name, and start it with --join", n.cfg.Name, m.GetAddress())}
			}
			return fmt.Errorf("%w: %s knows %q with store id %s, but the directory %s has store id %s: "+
				"its disk was wiped or belongs to "+
				"another controller; if the old data is lost, %s", ErrForeignStore, by, n.cfg.Name, m.GetStoreId(),
				n.cfg.DataDir, n.dir.storeID, remedy)
		}
	}
	return fmt.Errorf("%w: %s belongs to cluster %s, whose initial members do not include %q; "+
		"to add this controller, start it with --join",
		ErrForeignStore, by, boot.GetClusterId(), n.cfg.Name)
}

// misnamedError is an ErrForeignStore that the operator can fix by changing the controller's name.
type misnamedError struct{ text string }

// Error describes the mismatch and the remedy.
func (e *misnamedError) Error() string { return e.text }

// Is matches ErrForeignStore.
func (e *misnamedError) Is(target error) bool { return target == ErrForeignStore }

// runsElsewhere reports whether member m, which has this member's name, is running at another address.
func (n *Node) runsElsewhere(m *raftv1.Member) bool {
	if m.GetAddress() == n.cfg.AdvertiseAddress {
		return false
	}
	id, err := n.identity(context.Background(), Peer{Name: m.GetName(), Address: m.GetAddress()})
	return err == nil && id.GetStoreId() == m.GetStoreId()
}

// identityAt fetches the identity of the member at address, and the response header.
func (t *transport) identityAt(ctx context.Context, address string) (*raftv1.Identity, http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, max(t.cfg.electionTimeout(), time.Second))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, t.url(address, pathIdentity), nil)
	if err != nil {
		return nil, nil, err
	}
	resp, err := t.client.Do(req)
	if err != nil {
		return nil, nil, err
	}
	raw, err := io.ReadAll(io.LimitReader(resp.Body, identityLimit))
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return nil, nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, nil, fmt.Errorf("%s: %s", resp.Status, strings.TrimSpace(string(raw)))
	}
	id := &raftv1.Identity{}
	if err := proto.Unmarshal(raw, id); err != nil {
		return nil, nil, fmt.Errorf("decode an identity: %w", err)
	}
	return id, resp.Header, nil
}
