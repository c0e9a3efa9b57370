package contexts

import (
	"slices"
	"testing"
)

func TestWithLogins(t *testing.T) {
	c := Context{Logins: map[string]Login{"10.0.0.1": {SSH: "ops@a", Sudo: true}, "10.0.0.2": {SSH: "b"}}}
	for text, want := range map[string]string{
		"ssh 10.0.0.1 systemctl stop x; ssh 10.0.0.2 kill 1": "ssh ops@a sudo systemctl stop x; ssh b kill 1",
		"x\n  run: ssh 10.0.0.1 'sudo mkdir x'":              "x\n  run: ssh ops@a 'sudo mkdir x'",
		`ssh 10.0.0.1 "du -x '/a b'"`:                        `ssh ops@a "sudo du -x '/a b'"`,
		`with "ssh 10.0.0.1 sudo x | ssh 10.0.0.2 y"`:        `with "ssh ops@a sudo x | ssh b y"`,
		"ssh 10.0.0.12 systemctl stop x":                     "ssh 10.0.0.12 systemctl stop x",
	} {
		if got := c.WithLogins(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTheLastGatewayComesFirst(t *testing.T) {
	s, c := Store{t.TempDir()}, Context{SSH: []string{"a", "b", "c"}}
	for gateway, want := range map[string][]string{"b": {"b", "c", "a"}, "gone": c.SSH} {
		s.PreferGateway("prod", gateway)
		if got := s.Gateways("prod", c); !slices.Equal(got, want) {
			t.Errorf("after %s: %v", gateway, got)
		}
	}
}
