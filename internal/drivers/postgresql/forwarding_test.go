package postgresql

import (
	"strings"
	"testing"
)

func TestRulesThatDependOnTheClientsAddressAreObstacles(t *testing.T) {
	for rules, want := range map[string]string{
		"all:scram-sha-256 all:md5":           "",
		"10.0.0.0/255.0.0.0:trust":            "line 1 of pg_hba.conf or give it a password method, because trust",
		"all:md5 all:reject":                  "line 2",
		"all:ident":                           "because ident",
		"samehost:md5":                        "replace samehost",
		"10.0.0.0/255.0.0.0:md5 app.corp:md5": "tell 10.0.0.0/255.0.0.0, app.corp apart",
		"app.corp:md5 app.corp:scram-sha-256": "",
	} {
		var parsed []remoteRule
		for i, rule := range strings.Fields(rules) {
			address, method, _ := strings.Cut(rule, ":")
			parsed = append(parsed, remoteRule{Line: i + 1, Address: address, Method: method})
		}
		if got := strings.Join(ruleObstacles(parsed), "\n"); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", rules, got, want)
		}
	}
}

func TestPasswordIsNotProbedOverLoopback(t *testing.T) {
	for host, want := range map[string]bool{"localhost": true, "127.0.1.1": true, "10.0.0.1": false} {
		if got := resolvesToLoopback(t.Context(), host); got != want {
			t.Errorf("%s: got %t", host, got)
		}
	}
}
