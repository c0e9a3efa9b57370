package listen

import (
	"net/netip"
	"strings"
	"testing"
)

func TestNetworksMatchOnlyTheirOwnIPVersion(t *testing.T) {
	for _, c := range []struct{ networks, admitted, refused string }{
		{"10.0.0.7/24", "10.0.0.9 ::ffff:10.0.0.9", "10.0.1.9 fd00::9"},
		{"0.0.0.0/0", "192.0.2.1", "fd00::9"},
		{"::/0", "fd00::9 fe80::1%eth0", "192.0.2.1 ::ffff:192.0.2.1"},
		{"10.0.0.1 fd00::1", "10.0.0.1 fd00::1", "10.0.0.2 fd00::2"},
		{"all", "10.0.0.1 fd00::1", ""},
	} {
		n, err := ParseNetworks(strings.Fields(c.networks))
		for want, clients := range map[bool]string{true: c.admitted, false: c.refused} {
			for ip := range strings.FieldsSeq(clients) {
				if err != nil || n.Contains(netip.MustParseAddr(ip)) != want {
					t.Errorf("%s contains %s: want %t (%v)", c.networks, ip, want, err)
				}
			}
		}
	}
	for _, text := range []string{"", "app.corp", "10.0.0.0/33", "::ffff:10.0.0.0/120", "fe80::1%eth0"} {
		if n, err := ParseNetworks([]string{text}); err == nil {
			t.Errorf("%q was parsed as %v", text, n)
		}
	}
}

func FuzzParseNetworks(f *testing.F) {
	f.Add("10.0.0.7/24,fd00::1,all")
	f.Fuzz(func(t *testing.T, text string) {
		n, _ := ParseNetworks(strings.Split(text, ","))
		if again, err := ParseNetworks(n.List()); err != nil || !again.Covers(n) || !n.Covers(again) {
			t.Errorf("%v became %v: %v", n, again, err)
		}
	})
}
