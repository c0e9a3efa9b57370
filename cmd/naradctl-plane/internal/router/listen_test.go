package router

import (
	"net"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestListenerChoosesItsBackend(t *testing.T) {
	// Each step is what the service listens on, and the backend that follows.
	for listen, steps := range map[string][][2]string{
		"127.0.0.1:6000": {{"a:5432", "a:5432"}, {"b:5433 b:9000", "b:5433"}},
		":5432":          {{"a:5432", "a:5432"}, {"b:5433", "b:5433"}},
		"[::]:443":       {{"a:80 [fd00::1]:443", "[fd00::1]:443"}, {"b:80", "b:443"}},
		":8443=443":      {{"a:80 a:443 a:8443", "a:443"}, {"b:80", "b:443"}},
		":443":           {{"a:80 a:8443", "a:80"}},
	} {
		l := must.Get(ParseListener(listen))
		for _, step := range steps {
			addresses := strings.Fields(step[0])
			host, port, err := net.SplitHostPort(addresses[0])
			must.OK(t, err)
			if got := l.backend(Route{ServiceHost: host, Port: parsePort(port)}, addresses); got != step[1] {
				t.Errorf("%s with %s: got %s, want %s", listen, step[0], got, step[1])
			}
		}
	}
}

func FuzzParseListener(f *testing.F) {
	for _, text := range []string{"", "5432", ":0", ":65536", ":1=", ":1=0", "[::1]:1=2", "a:b", "a:1=2=3", ":+1"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		l, err := ParseListener(text)
		if err == nil && (l.Port < 1 || l.Port > 65535 || l.To > 65535 || (l.To != 0) != strings.Contains(text, "=")) {
			t.Errorf("%q was parsed as %+v", text, l)
		}
	})
}
