package listen

import (
	"cmp"
	"net/netip"
	"strings"
	"testing"
)

func TestMap(t *testing.T) {
	const both = "127.0.0.1/8 203.0.113.2/24 10.0.0.2/24 10.0.0.9/24 fd00::2/64"
	const nested = "10.9.0.2/8 10.0.0.2/24"
	const public = "127.0.0.1/8 203.0.113.2/24"
	for name, c := range map[string]struct {
		address, from, advertised, to, interfaces string
		chosen                                    bool
		want                                      string // empty for a refusal
	}{
		"a wildcard":          {"*", "10.0.0.1", "", "10.0.0.2", both, true, "*"},
		"an IPv4 wildcard":    {"0.0.0.0", "0.0.0.0", "", "10.0.0.2", both, true, "0.0.0.0"},
		"an IPv6 wildcard":    {"::", "10.0.0.1", "", "10.0.0.2", both, true, "::"},
		"localhost":           {"localhost", "10.0.0.1", "", "10.0.0.2", both, true, "localhost"},
		"advertised loopback": {"127.0.0.1", "127.0.0.3", "127.0.0.1", "127.0.0.4", both, true, "127.0.0.1"},
		"agents on one host":  {"127.0.0.3", "127.0.0.3", "", "127.0.0.4", both, false, "127.0.0.4"},
		"an unknown name":     {"db.example", "10.0.0.1", "", "10.0.0.2", both, true, "db.example"},
		"a shared address":    {"10.0.0.9", "10.0.0.1", "", "10.0.0.2", both, true, "10.0.0.9"},

		"the option before the subnet":  {"10.0.0.1", "203.0.113.1", "", "10.5.0.2", both, true, "10.5.0.2"},
		"a public option":               {"10.0.0.1", "10.0.0.1", "", "203.0.113.2", public, true, "203.0.113.2"},
		"the subnet before advertising": {"10.0.0.1", "10.0.0.1", "", "203.0.113.2", both, false, "10.0.0.2"},
		"a second network":              {"10.0.0.1", "203.0.113.1", "", "203.0.113.2", both, false, "10.0.0.2"},
		"an IPv6 subnet":                {"fd00::1", "203.0.113.1", "", "203.0.113.2", both, false, "fd00::2"},
		"the subnet of a name":          {"db-1", "db-1 10.0.0.1", "", "203.0.113.2", both, false, "10.0.0.2"},
		"advertised in the subnet":      {"10.0.0.1", "10.0.0.1", "", "10.0.0.9", both, false, "10.0.0.9"},
		"overlapping subnets":           {"10.0.0.1", "10.9.0.1", "", "10.9.0.2", nested, false, "10.0.0.2"},
		"the same host":                 {"10.0.0.9", "10.0.0.9", "", "203.0.113.2", both, false, "10.0.0.9"},
		"another private subnet":        {"10.1.0.1", "10.1.0.1", "", "db-2 10.0.0.2", both, false, "db-2"},
		"another public subnet":         {"192.0.2.1", "10.0.0.1", "192.0.2.1", "db-2", both, false, "db-2"},
		"no counterpart":                {"10.1.0.1", "203.0.113.1", "", "203.0.113.2", both, false, "10.1.0.1"},

		"private to public":    {"10.0.0.1", "10.0.0.1", "203.0.113.1", "203.0.113.2", public, false, ""},
		"the same with names":  {"db-1", "db-1 10.0.0.1", "", "db-2 203.0.113.2", public, false, ""},
		"an overlay to public": {"100.64.0.1", "100.64.0.1", "", "203.0.113.2", public, false, ""},
		"loopback to public":   {"127.0.0.1", "127.0.0.1", "203.0.113.1", "203.0.113.2", public, false, ""},
	} {
		to := Destination{Service: strings.Fields(c.to), Chosen: c.chosen}
		for text := range strings.FieldsSeq(c.interfaces) {
			to.Interfaces = append(to.Interfaces, netip.MustParsePrefix(text))
		}
		from := Source{Service: strings.Fields(c.from), Advertised: strings.Fields(c.advertised)}
		got, err := Map(c.address, from, to)
		if (err != nil) != (c.want == "") || got != cmp.Or(c.want, c.address) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestNotes(t *testing.T) {
	on := func(addresses ...string) (out []netip.AddrPort) {
		for _, text := range addresses {
			out = append(out, netip.MustParseAddrPort(text))
		}
		return out
	}
	for name, c := range map[string]struct {
		Service
		want []string // the start of each note
	}{
		"local only": {
			Service{Host: "db-1", Mapped: true, Sockets: Sockets{
				TCP: on("[::1]:5432", "127.0.0.1:5432"), Local: map[string]int{"127.0.0.1:5432": 1, "/run/s": 2},
			}},
			[]string{"warning: clients on its own host are connected to /run/s (2), 127.0.0.1:5432 (1),",
				"warning: it accepts only local connections", "it listens on 127.0.0.1:5432, [::1]:5432"},
		},
		"agents on one host": {
			Service{Host: "127.0.0.2", Mapped: true, Sockets: Sockets{TCP: on("127.0.0.2:5432")}},
			[]string{"no client", "the new host's firewall", "it listens on 127.0.0.2:5432"},
		},
		"a recipe on a wildcard": {
			Service{Host: "db-1", Sockets: Sockets{
				TCP: on("0.0.0.0:80", "[::]:80", "127.0.0.1:81"), Remote: map[string]int{"10.0.0.7": 3},
			}},
			[]string{"clients on other hosts are connected from 10.0.0.7 (3)",
				"the new host's firewall must open TCP port 80 to", "it listens on", "it will listen on the same"},
		},
		"a recipe on one address": {
			Service{Host: "db-1", Sockets: Sockets{TCP: on("10.0.0.1:3306")}},
			[]string{"no client", "the new host's firewall", "it listens on",
				"warning: it will listen on the addresses in"},
		},
		"a Unix socket": {
			Service{Host: "db-1", Sockets: Sockets{Unix: []string{"/run/s"}}},
			[]string{"warning: it accepts only local", "no client", "it listens on /run/s", "it will listen on"},
		},
		"no sockets": {Service{Host: "db-1"}, []string{"it has no port"}},
	} {
		got := c.Notes()
		for i, note := range got {
			if len(got) != len(c.want) || !strings.HasPrefix(note, c.want[i]) {
				t.Errorf("%s: note %d of %d is %q", name, i, len(got), note)
			}
		}
	}
}
