package cluster

import (
	"net/url"
	"strings"
	"testing"
)

func TestPublishedAddress(t *testing.T) {
	for _, c := range []struct{ published, agent, want string }{
		{"", "node-1", ""},
		{":8500", "node-1", "node-1:8500"},
		{"*:8500", "node-1", "node-1:8500"},
		{"0.0.0.0:8500", "10.0.0.1", "10.0.0.1:8500"},
		{"[::]:8500", "fd00::1", "[fd00::1]:8500"},
		{"[fd00::2]:08500", "node-1", "[fd00::2]:8500"},
		{"kv.example.com:443", "node-1", "kv.example.com:443"},
		{"[::1]:8500", "127.0.0.1", "[::1]:8500"},
	} {
		if got, err := PublishedAddress(c.published, c.agent); got != c.want || err != nil {
			t.Errorf("%q on %s: got %q, %v; want %q", c.published, c.agent, got, err, c.want)
		}
	}
	for _, published := range []string{
		"8500", "kv", "kv:", "kv:0", "kv:65536", "kv:http", "http://kv:80", "unix:/run/kv.sock", "fd00::1:80",
		"[fe80::1%eth0]:80", "a b:80", "kv\n:80", "\xff:80", "-kv:80", "10.0.0.256:80", "127.0.0.1:80", "localhost:80",
		strings.Repeat("a", 300) + ":80",
	} {
		if got, err := PublishedAddress(published, "node-1"); got != "" || err == nil {
			t.Errorf("%q: got %q, %v; want an error", published, got, err)
		}
	}
}

func FuzzPublishedAddress(f *testing.F) {
	f.Add("[::]:8500")
	f.Add("kv.example.com:443")
	f.Fuzz(func(t *testing.T, published string) {
		address, _ := PublishedAddress(published, "node-1")
		if again, err := PublishedAddress(address, "node-1"); again != address || err != nil {
			t.Errorf("%q became %q, and then %q, %v", published, address, again, err)
		}
		if u, err := url.Parse("http://" + address); err != nil || u.Host != address {
			t.Errorf("%q is not the host of a URL: %v", address, err)
		}
	})
}
