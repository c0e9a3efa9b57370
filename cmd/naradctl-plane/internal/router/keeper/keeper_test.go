package keeper

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/listen"
)

func TestUnitOfRelease07KeepsItsFlags(t *testing.T) {
	got, err := ParseUnit(`[Service]
ExecStart=/usr/bin/naradctl-plane routes --kept-by a --listen :80=80 --listen "[::1]:81=81" --max-connections=9 -- db/0
Environment="XDG_CONFIG_HOME=/my files"
`)
	want := NewConfig()
	want.Node, want.Addresses = "a", []string{":80", "[::1]:81"}
	want.Flags["max-connections"], want.Environment["XDG_CONFIG_HOME"] = "9", "/my files"
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func FuzzKeeperUnit(f *testing.F) {
	for _, text := range []string{"", `/a b/$$%%"\n`, "\nExecStart=x routes --allow", "\t\xff\r"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = ParseUnit(text) // it must not panic
		want := NewConfig()
		want.Node, want.Addresses = "a", []string{":80", "[::1]:81"}
		want.Allow, want.AllowFrom = listen.Admitted([]string{"10.0.0.0/24", "fd00::/64"}), AllowFromFlag
		want.Flags["token-file"], want.Environment["NARADPLANE_AGENT_DATA_DIR"] = text, text
		got, err := ParseUnit(Proxy{Topic: "db"}.UnitText("/my bin/plane", want))
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	})
}

func TestDockerUserRules(t *testing.T) {
	const empty, drop = "-N DOCKER-USER\n-A FORWARD -j DOCKER-USER\n", "-A DOCKER-USER -i eth0 -j DROP"
	const limited = "-A DOCKER-USER -s 10.0.0.0/8 -j RETURN"
	for _, c := range []struct {
		listings []string
		rule     string
		unread   bool
	}{
		{listings: []string{empty, ""}},
		{listings: []string{empty + "-A DOCKER-USER -j RETURN\n"}},
		{listings: []string{empty + limited}, rule: limited},
		{listings: []string{"error", empty + drop}, rule: drop},
		{listings: []string{empty, "error"}, unread: true},
		{listings: []string{"-P INPUT ACCEPT\n"}, unread: true},
	} {
		rule, err := dockerUserRule(t.Context(), c.listings, func(_ context.Context, listing string) (string, error) {
			if strings.HasPrefix(listing, "error") {
				return "", errors.New(listing)
			}
			return listing, nil
		})
		if rule != c.rule || (err != nil) != c.unread {
			t.Errorf("%q: got %q, %v", c.listings, rule, err)
		}
	}
}
