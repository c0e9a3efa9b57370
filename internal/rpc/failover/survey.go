package failover

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// surveyTimeout bounds the wait for controllers that do not answer, and surveyGrace the wait once a majority agrees.
const (
	surveyTimeout = time.Second
	surveyGrace   = 200 * time.Millisecond
)

// answer is the ClusterHeader of the controller at an address.
type answer struct{ address, cluster string }

// survey asks each address for its cluster, and groups the answers by related clusters, the largest group first. Once a
// majority agrees, it waits only for grace.
func (c *Conns) survey(ctx context.Context, addresses []string, grace time.Duration) (groups [][]answer) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	answers := make(chan answer, len(addresses))
	for _, address := range addresses {
		go func() { answers <- answer{address, c.clusterAt(ctx, address)} }()
	}
	for range addresses {
		a := <-answers
		k := slices.IndexFunc(groups, func(g []answer) bool { return Related(g[0].cluster, a.cluster) })
		switch {
		case a.cluster == "":
			continue
		case k < 0:
			groups = append(groups, []answer{a})
		default:
			groups[k] = append(groups[k], a)
		}
		slices.SortStableFunc(groups, func(x, y []answer) int { return len(y) - len(x) })
		if 2*len(groups[0]) > len(addresses) {
			time.AfterFunc(grace, cancel)
		}
	}
	return groups
}

// WithoutStrays asks each address for its cluster ID, and drops the addresses that disagree with the largest group. A
// tie is an error. WithoutStrays is for callers that do not know which cluster to expect.
func (c *Conns) WithoutStrays(ctx context.Context, addresses []string) ([]string, error) {
	groups := c.survey(ctx, addresses, surveyGrace)
	if len(groups) > 1 && len(groups[0]) == len(groups[1]) {
		return nil, fmt.Errorf("the controllers at %s and %s belong to different clusters",
			groups[0][0].address, groups[1][0].address)
	}
	remaining := slices.Clone(addresses)
	for _, stray := range slices.Concat(groups[min(1, len(groups)):]...) {
		remaining = slices.DeleteFunc(remaining, func(address string) bool { return address == stray.address })
	}
	return remaining, nil
}

// clusterAt returns the ClusterHeader of the controller at an address, or "" if there is none.
func (c *Conns) clusterAt(ctx context.Context, address string) string {
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, c.scheme+address+"/healthz", nil)
	if err != nil {
		return ""
	}
	res, err := c.http.Do(req)
	if err != nil {
		return ""
	}
	_ = res.Body.Close() // it is empty
	return res.Header.Get(ClusterHeader)
}
