package etcdraft_test

import (
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
)

// All members restart at new addresses, and each knows only the member through which it joined. They must find all
// others, not only that one: any of them may become the leader.
func TestAllMembersMoveTogether(t *testing.T) {
	for name, seedOf := range map[string]func(int) int{
		"star": func(int) int { return 0 }, "chain": func(i int) int { return i - 1 },
	} {
		t.Run(name, func(t *testing.T) {
			c := running(t, 5)
			c.recorded = map[consensus.ID]string{}
			for _, h := range c.hosts {
				c.stop(h)
				c.move(h)
			}
			c.peers = nil
			for i, h := range c.hosts {
				cfg := c.config(h)
				if i > 0 {
					cfg.Seeds = []string{c.hosts[seedOf(i)].address}
				}
				if err := c.tryStart(consensustest.Context(t), h, cfg); err != nil {
					t.Fatal(err)
				}
			}
			for _, h := range c.hosts {
				c.wantFollowing(h)
			}
		})
	}
}
