package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// PlanForwarding implements extension.DirectoryStore.
func (s *Store) PlanForwarding(
	ctx context.Context, p cluster.PartitionID,
) (addresses, obstacles []string, err error) {
	listeners, frozen, err := s.Listeners(p)
	if frozen {
		err = errors.New("it is frozen for a move")
	}
	if err != nil {
		return nil, nil, cluster.Errorf(cluster.ReasonBlocked, "the service's addresses are unknown: %s",
			validText(err))
	}
	sl := s.slot(p)
	r, _ := sl.active()
	if r == nil {
		return nil, nil, notOpen(p)
	}
	if addresses = listen.Forwardable(listeners); len(addresses) == 0 {
		return nil, []string{fmt.Sprintf("let other hosts reach it: %s, and restart it (%s)",
			cmp.Or(s.opts.hooks().Traits().ListenAdvice, "make it listen on an address of its host"),
			cmdline.StoreRestart.With(r.Name))}, nil
	}
	if check := s.opts.extras().ForwardingObstacles; check != nil {
		if obstacles, err = check(ctx, sl.partition(*r), listen.OwnAddress(s.opts.Host, listeners)); err != nil {
			return nil, nil, fmt.Errorf("check the access rules of %s: %s", r.Name, validText(err))
		}
	}
	return addresses, obstacles, nil
}

// keptAddresses returns the addresses of a partition that this host keeps, if any.
func keptAddresses(p cluster.PartitionID, name string) []string {
	topic, _, _ := strings.Cut(name, "/")
	status, _ := kept.Read(kept.RunDir, topic, p.Index) // without a status, none are kept
	return status.Addresses
}

// forwardingNotes tells the operator whether a service's addresses can outlast its move. Nodes that advertise loopback
// share one host, where no address can be kept.
func (s *Store) forwardingNotes(ctx context.Context, p cluster.PartitionID, name string) []string {
	if s.opts.Host == "" || listen.IsLoopback(s.opts.Host) {
		return nil
	}
	addresses, obstacles, err := s.PlanForwarding(ctx, p)
	switch already := keptAddresses(p, name); {
	case already != nil && len(obstacles) > 0:
		return []string{listen.WarningPrefix + listen.KeptNote(already) + ", so first " +
			strings.Join(obstacles, ", and ")}
	case already != nil:
		return []string{listen.KeptNote(already)}
	case err != nil || len(addresses) == 0: // the other notes and checks explain that
		return nil
	}
	return []string{listen.KeepNote(name, obstacles)}
}
