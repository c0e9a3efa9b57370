package access

import (
	"cmp"
	"context"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// purposeHeader names the request message, such as naradnode.v1.ProduceRequest, for which a client opens a watch of
// routes. It only selects the advice in a refusal.
const purposeHeader = "Naradplane-Purpose"

// The calls that the guard leaves to WatchTopics.
const (
	watchRoutes = "WatchRoutes"
	listRoutes  = "ListRoutes"
)

// watchAccess holds the topics and the scope of an open watch of routes.
type watchAccess struct {
	topics     []string
	restricted bool
}

// WatchTopics returns an error unless the caller may read the routes of the given topics. No topics means all.
// restricted reports that the caller has no role, only grants for these topics: it must learn nothing of others.
func WatchTopics(ctx context.Context, topics []string) (restricted bool, err error) {
	c := CallerOf(ctx)
	if c == nil {
		return false, nil
	}
	w := &watchAccess{topics, !c.seesCluster()}
	c.watch.Store(w)
	return w.restricted, c.authorizeWatch(w)
}

func (c *Caller) seesCluster() bool {
	return c.unrestricted() || c.grant.Role >= cluster.RoleViewer || c.isNode()
}

func (c *Caller) authorizeWatch(w *watchAccess) error {
	if w == nil || c.seesCluster() {
		return nil
	}
	i := slices.IndexFunc(w.topics, func(topic string) bool { return !c.grant.Writes(topic) && !c.grant.Reads(topic) })
	switch {
	case len(w.topics) == 0:
		return c.refuse(c.route)
	case i >= 0:
		return cmp.Or(c.authorizePurpose(w.topics[i]), c.refuse(c.route))
	case !w.restricted:
		return forbidden("%s no longer has the access with which this watch was opened: open it again", c.Name)
	}
	return nil
}

// authorizePurpose checks the call for which the caller needs a topic's routes.
func (c *Caller) authorizePurpose(topic string) error {
	if c.route.name == listRoutes || c.purpose.name == listRoutes {
		return c.authorizeTopic(&topicAccess{name: topic})
	}
	switch need := c.purpose.need; need {
	case planev1.Access_ACCESS_PRODUCE, planev1.Access_ACCESS_CONSUME:
		return c.authorizeTopic(&topicAccess{topic, need == planev1.Access_ACCESS_PRODUCE})
	case planev1.Access_ACCESS_OPERATOR, planev1.Access_ACCESS_ADMIN:
		return c.authorize(c.purpose)
	}
	return nil
}
