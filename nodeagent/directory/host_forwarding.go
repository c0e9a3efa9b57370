package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/errtext"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// PlanForwarding implements extension.DirectoryStore.
func (s *Store) PlanForwarding(ctx context.Context, p cluster.PartitionID) (addresses, obstacles []string, err error) {
	f, err := s.host.describeForwarding(ctx, p)
	return f.Addresses, f.Access.Obstacles, err
}

// DescribeForwarding implements extension.FormerHost.
func (s *Store) DescribeForwarding(ctx context.Context, p cluster.PartitionID) (f listen.Forwarding, _ error) {
	return s.host.describeForwarding(ctx, p)
}

func (h *hostReport) describeForwarding(ctx context.Context, p cluster.PartitionID) (f listen.Forwarding, _ error) {
	_, frozen, err := h.listeners(p)
	if frozen {
		err = errors.New("it is frozen for a move")
	}
	if err != nil {
		return f, cluster.Errorf(cluster.ReasonBlocked, "the service's addresses are unknown: %s",
			validText(err))
	}
	ps := h.stateOf(p)
	r, _ := ps.active()
	if r == nil {
		return f, notOpen(p)
	}
	found, err := h.finder.findListeners(ps.files(*r).data) // the cache may lack a port that was just added
	if err != nil {
		return f, fmt.Errorf("find the addresses of %s: %s", r.Name, validText(err))
	}
	f.Addresses, f.Omitted = listen.Forwardable(found.addresses), listen.Omitted(found.addresses, found.udp)
	f.Access.Allow, f.Published = listen.All(), h.finder.locates()
	if len(f.Addresses) == 0 {
		f.Access.Obstacles = []string{fmt.Sprintf("let other hosts reach it: %s, and restart it (%s)",
			cmp.Or(h.opts.hooks().Traits().ListenAdvice, "make it listen on an address of its host"),
			cmdline.StoreRestart.With(r.Name))}
		return f, nil
	}
	if check := h.opts.extras().ForwardingAccess; check != nil {
		if f.Access, err = check(ctx, ps.partition(*r), listen.OwnAddress(h.opts.Host, found.addresses)); err != nil {
			return f, fmt.Errorf("check the access rules of %s: %s", r.Name, validText(err))
		}
	}
	return f, nil
}

// keptStatus returns the status of the proxy that keeps a partition's addresses on this host, if there is one.
func keptStatus(p cluster.PartitionID, name string) kept.Status {
	topic, _, _ := strings.Cut(name, "/")
	status, _ := kept.Read(kept.RunDir, topic, p.Index) // without a status, none are kept
	return status
}

// forwardingNotes tells the operator whether a service's addresses can outlast its move. Nodes that advertise loopback
// share one host, where no address can be kept.
func (h *hostReport) forwardingNotes(ctx context.Context, p cluster.PartitionID, name string) []string {
	if h.opts.Host == "" || listen.IsLoopback(h.opts.Host) {
		return nil
	}
	f, err := h.describeForwarding(ctx, p)
	switch proxy := keptStatus(p, name); {
	case proxy.Addresses != nil:
		return listen.KeptNotes(f, name, proxy.Addresses, listen.Admitted(proxy.Allow))
	case err != nil || len(f.Addresses) == 0: // the other notes and checks explain that
		return nil
	}
	return []string{errtext.ReportAs(ctx, errtext.KeepAddress, cmdline.Sprintf("%s", listen.KeepNote(f, name)))}
}
