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
		{"10.0.0.2:80 [::]:80 [::1]:80", "10.0.0.2:80 [::]:80", "10.0.0.2:80"},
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
	s := Service{Partition: "db/0", Host: "10.0.0.2", Mapped: true, Kept: []string{"0.0.0.0:5432"}}
	s.TCP = []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:5432")}
	s.Local = map[string]int{"127.0.0.1:5432": 2, "/run/db.sock": 1}
	notes := strings.Join(s.Notes(), "\n")
	if !strings.Contains(notes, "connected to /run/db.sock (1), which they lose") {
		t.Errorf("got %s", notes)
	}
}

func TestNotesNameWhatIsNotKept(t *testing.T) {
	at := netip.MustParseAddrPort
	tcp := []netip.AddrPort{at("0.0.0.0:80"), at("0.0.0.0:443"), at("127.0.0.1:9000")}
	f := Forwarding{Addresses: Forwardable(tcp), Omitted: Omitted(tcp, []netip.AddrPort{at("[::]:53")})}
	f.Access.File, f.Access.Allow = "pg_hba.conf", Networks{netip.MustParsePrefix("10.0.0.0/24")}
	const omitted = "not kept: 127.0.0.1:9000, UDP port 53"
	if note := KeepNote(f, "db/0"); !strings.Contains(note, omitted) {
		t.Errorf("before the installation: %s", note)
	}
	notes := strings.Join(KeptNotes(f, "db/0", []string{":80"}, Admitted(nil)), "\n")
	for _, want := range []string{omitted, "not kept (0.0.0.0:443)", "--allow 10.0.0.0/24"} {
		if !strings.Contains(notes, want) {
			t.Errorf("%q is missing from %s", want, notes)
		}
	}
	f.Omitted = nil
	notes = strings.Join(KeptNotes(f, "db/0", f.Addresses, f.Access.Allow), "\n")
	if strings.Contains(notes, WarningPrefix) {
		t.Errorf("with a complete proxy: %s", notes)
	}
}
