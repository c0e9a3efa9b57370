package listen

import (
	"net/netip"
	"strings"
	"testing"
)

func TestForwardableAddresses(t *testing.T) {
	for _, c := range []struct{ listeners, want, own string }{
		{"127.0.0.1:5432 10.0.0.2:5432 [::1]:5432", "10.0.0.2:5432 127.0.0.1:5432 [::1]:5432", "10.0.0.2:5432"},
		{"0.0.0.0:80 [::]:80 [::]:443 127.0.0.1:9000", ":80 :443", "10.0.0.2:80"},
		{"0.0.0.0:80 0.0.0.0:80 127.0.0.1:80 [::1]:80", "0.0.0.0:80 [::1]:80", "10.0.0.2:80"},
		{"192.168.0.2:6379", "192.168.0.2:6379", "192.168.0.2:6379"},
		{"127.0.0.1:6379 [::1]:6379", "", ""},
	} {
		var listeners []netip.AddrPort
		for a := range strings.FieldsSeq(c.listeners) {
			listeners = append(listeners, netip.MustParseAddrPort(a))
		}
		got, own := strings.Join(Forwardable(listeners), " "), OwnAddress("10.0.0.2", listeners)
		if got != c.want || own != c.own {
			t.Errorf("%s: got %q and %q, want %q and %q", c.listeners, got, own, c.want, c.own)
		}
	}
}

func TestKeptAddressesCoverLocalTCPClients(t *testing.T) {
	s := Service{Partition: "db/0", Host: "10.0.0.2", Mapped: true, Kept: true}
	s.TCP = []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:5432")}
	s.Local = map[string]int{"127.0.0.1": 2, "/run/db.sock": 1}
	notes := strings.Join(s.Notes(), "\n")
	if !strings.Contains(notes, "connected to /run/db.sock (1), which they lose") {
		t.Errorf("got %s", notes)
	}
}
