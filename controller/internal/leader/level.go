package leader

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// versionTimeout bounds fetching the versions of all controllers.
const versionTimeout = 2 * time.Second

// controllerVersions fetches the version of every controller, including learners and those that only have a record.
func (c *core) controllerVersions(ctx context.Context) (out []*planev1.ControllerVersion) {
	st := c.backend.Status()
	addresses := map[string]string{}
	add := func(name, address string) {
		if _, known := addresses[name]; !known {
			addresses[name], out = address, append(out, &planev1.ControllerVersion{Name: name})
		}
	}
	for _, m := range st.Members {
		add(m.Name, m.Address)
	}
	for _, k := range c.readSummary().Controllers {
		add(string(k.Name), k.Address)
	}
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	self, _ := memberByID(st, st.Self)
	var wg sync.WaitGroup
	for _, p := range out {
		if c.cfg.Ask == nil || p.Name == self.Name {
			p.Version, p.Level = c.cfg.Version, uint32(fsm.NewestLevel)
			continue
		}
		wg.Go(func() {
			s, err := c.cfg.Ask(ctx, addresses[p.Name])
			if err != nil {
				p.Error = err.Error()
				return
			}
			// The first release reports no level.
			p.Version, p.Level = s.GetVersion(), max(uint32(fsm.FirstLevel), s.GetLevel())
		})
	}
	wg.Wait()
	return out
}

// raiseLevel raises the feature level if every controller supports it. Otherwise it returns ReasonBlocked and names
// those that do not.
func (c *core) raiseLevel(ctx context.Context, to fsm.Level) error {
	var names, behind []string
	for _, p := range c.controllerVersions(ctx) {
		names = append(names, p.GetName())
		switch {
		case p.GetError() != "":
			behind = append(behind, fmt.Sprintf("%s does not answer (%s): start it, or remove it",
				p.GetName(), p.GetError()))
		case p.GetLevel() < uint32(to):
			behind = append(behind, fmt.Sprintf("upgrade %s first: it runs %s",
				p.GetName(), versionText(p.GetVersion())))
		}
	}
	if len(behind) > 0 {
		return cluster.Errorf(cluster.ReasonBlocked, "not all controllers support this yet: %s",
			strings.Join(behind, "; ")).By(behind...)
	}
	r, err := c.Propose(ctx, fsm.Command(&storagev1.RaiseLevel{Level: uint32(to), Controllers: names}))
	switch {
	case errors.Is(err, consensus.ErrOutcomeUnknown):
		// Report a definite, retryable error: the caller's command was not proposed, and raising is idempotent.
		return unavailable(cluster.CauseLeaderChanged, "the feature level change was not confirmed: %v", err)
	case err != nil:
		return err
	case r.Err != nil:
		return r.Err
	}
	c.log.Info("feature level raised; older controller versions can no longer start", zap.Uint32("level", uint32(to)))
	return nil
}

func versionText(v string) string {
	if v == "" {
		return "an older version"
	}
	return "version " + v
}
