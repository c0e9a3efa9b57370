package failover

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// ClusterHeader lists cluster IDs, separated by commas: the sender's cluster, followed by the predecessors from before
// each restore. A controller answers a request of an unrelated cluster with status 421, and sends its own list in every
// health check.
const ClusterHeader = "Naradplane-Cluster"

// Related reports whether two values of ClusterHeader have an ID in common.
func Related(a, b string) bool {
	others := strings.Split(b, ",")
	return slices.ContainsFunc(strings.Split(a, ","), func(id string) bool {
		return id != "" && slices.Contains(others, id)
	})
}

// StrayError means that a controller of another cluster answers at an address. That happens when a controller starts
// without its disk, and founds a new cluster.
type StrayError struct{ Cluster string }

func (e *StrayError) Error() string {
	return fmt.Sprintf("the controller there belongs to another cluster (%s)", e.Cluster)
}

// StrayOf returns a *StrayError if res is the refusal of a controller of another cluster, and otherwise nil.
func StrayOf(res *http.Response) error {
	id, _, _ := strings.Cut(res.Header.Get(ClusterHeader), ",")
	if res.StatusCode != http.StatusMisdirectedRequest || id == "" {
		return nil
	}
	return &StrayError{id}
}

// Bound is a transport to the controllers of one cluster. To its callers, a stray controller is an address that cannot
// be dialled. It is safe for concurrent use.
type Bound struct {
	*http.Transport
	// Cluster returns the value of ClusterHeader. While it is empty, any cluster is accepted.
	Cluster func() string

	mu     sync.Mutex
	strays map[string]bool
}

// RoundTrip implements http.RoundTripper.
func (b *Bound) RoundTrip(req *http.Request) (*http.Response, error) {
	if own := b.Cluster(); own != "" {
		req = req.Clone(req.Context())
		req.Header.Set(ClusterHeader, own)
	}
	res, err := b.Transport.RoundTrip(req)
	var stray error
	if err == nil {
		stray = StrayOf(res)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if stray == nil {
		delete(b.strays, req.URL.Host)
		return res, err
	}
	if b.strays == nil {
		b.strays = map[string]bool{}
	}
	b.strays[req.URL.Host] = true
	_ = res.Body.Close() // nothing was read
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: stray}
}

// Strays returns the addresses whose last answer came from another cluster, sorted.
func (b *Bound) Strays() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.strays))
}

// surveyTimeout bounds the wait for controllers that do not answer, and surveyGrace the wait once a majority agrees.
const (
	surveyTimeout = time.Second
	surveyGrace   = 200 * time.Millisecond
)

// WithoutStrays asks each address for its cluster ID, and drops the addresses that disagree with the largest group. A
// tie is an error. WithoutStrays is for callers that do not know which cluster to expect.
func (c *Conns) WithoutStrays(ctx context.Context, addresses []string) ([]string, error) {
	type answer struct{ address, cluster string }
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	answers := make(chan answer, len(addresses))
	for _, address := range addresses {
		go func() { answers <- answer{address, c.clusterAt(ctx, address)} }()
	}
	var groups [][]answer // by related clusters, the largest first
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
			time.AfterFunc(surveyGrace, cancel)
		}
	}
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
