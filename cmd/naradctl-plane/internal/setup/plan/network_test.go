package plan

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestNetwork(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	for i, h := range w.all {
		ip := fmt.Sprint("10.8.0.", i+1)
		h.IPs, h.Networks = append(h.IPs, ip), append(h.Networks, netip.MustParsePrefix(ip+"/16"))
		h.Routes[ip] = Route{ip, []string{"7400", "7500"}}
	}
	expect := func(network string, limit int, want string) {
		t.Helper()
		w.Network, _ = netip.ParsePrefix(network)
		p, err := Make(&w.Input)
		if got := fmt.Sprint(p.Network, err); !strings.Contains(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
		if limit > 0 {
			w.run(limit)
		}
	}
	w.Hosts = w.all[:2]
	expect("", 0, "10.0.0.0/24, with a at 10.0.0.1, b at 10.0.0.2 (--network chooses another)")
	expect("10.9.0.0/24", 0, "has no address in 10.9.0.0/24, only 10.0.0.1, 10.8.0.1")
	expect("10.8.0.0/24", whole, "10.8.0.0/24, with a at 10.8.0.1, b at 10.8.0.2")
	expect("10.0.0.0/24", 0, "setup does not change an address")
	w.Hosts = w.all
	expect("", whole, "10.8.0.0/16, with a at 10.8.0.1, b at 10.8.0.2, c at 10.8.0.3")
	if got := w.all[2].Daemons[Agent].Config.Advertise; got != "10.8.0.3:7500" {
		t.Errorf("the added host advertises %s", got)
	}
}
