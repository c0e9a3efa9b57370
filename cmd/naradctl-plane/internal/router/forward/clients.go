package forward

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/kept"
)

// maxClients bounds a Clients table. At the limit, the address that has been idle longest is forgotten.
const maxClients = 1024

// Clients counts connections by their source address. It is safe for concurrent use, and a nil one counts nothing.
type Clients struct {
	mu        sync.Mutex
	byAddress map[netip.Addr]*kept.Client
}

// connected counts a connection, and returns the function that counts its end.
func (c *Clients) connected(address netip.Addr) (ended func()) {
	if c == nil {
		return func() {}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	client := c.byAddress[address]
	if client == nil {
		client = &kept.Client{Address: address}
		c.addLocked(client)
	}
	client.Open, client.Total, client.Last = client.Open+1, client.Total+1, time.Now()
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		client.Open, client.Last = client.Open-1, time.Now()
	}
}

func (c *Clients) addLocked(client *kept.Client) {
	if c.byAddress == nil {
		c.byAddress = map[netip.Addr]*kept.Client{}
	}
	if len(c.byAddress) >= maxClients {
		oldest := slices.MinFunc(slices.Collect(maps.Values(c.byAddress)), func(a, b *kept.Client) int {
			return cmp.Or(cmp.Compare(min(a.Open, 1), min(b.Open, 1)), a.Last.Compare(b.Last))
		})
		delete(c.byAddress, oldest.Address)
	}
	c.byAddress[client.Address] = client
}

// List returns the clients, sorted by address.
func (c *Clients) List() []kept.Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := make([]kept.Client, 0, len(c.byAddress))
	for _, address := range slices.SortedFunc(maps.Keys(c.byAddress), netip.Addr.Compare) {
		list = append(list, *c.byAddress[address])
	}
	return list
}
