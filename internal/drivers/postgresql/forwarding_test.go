package postgresql

import (
	"strings"
	"testing"
)

func TestRulesThatDependOnTheClientsAddressAreObstacles(t *testing.T) {
	for rules, want := range map[string]string{
		"all:scram-sha-256 all:md5":           "",
		"10.0.0.0/255.0.0.0:trust":            "line 1 of pg_hba.conf or give it a password method, because trust",
		"all:md5 all:reject":                  "",
		"all:reject samenet:md5":              "",
		"app.corp:reject all:md5":             "narrow the rules after line 1 of pg_hba.conf",
		"a.corp:md5 all:reject b.corp:md5":    "line 2",
		"all:ident":                           "because ident",
		"samehost:md5":                        "replace samehost",
		"10.0.0.0/255.0.0.0:md5 app.corp:pam": "tell 10.0.0.0/255.0.0.0, app.corp apart",
		"app.corp:md5 app.corp:scram-sha-256": "",
	} {
		var parsed []remoteRule
		for i, rule := range strings.Fields(rules) {
			address, method, _ := strings.Cut(rule, ":")
			parsed = append(parsed, remoteRule{Line: i + 1, Address: address, Method: method})
		}
		got := strings.Join(ruleObstacles(trimRejects(parsed)), "\n")
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", rules, got, want)
		}
	}
}

func TestObstacleNamesTheIncludedFile(t *testing.T) {
	got := ruleObstacles([]remoteRule{{Line: 3, File: "/etc/apps.conf", Address: "all", Method: "trust"}})
	if len(got) != 1 || !strings.Contains(got[0], "line 3 of /etc/apps.conf") {
		t.Errorf("got %q", got)
	}
}

func TestPasswordIsNotProbedOverLoopback(t *testing.T) {
	for host, want := range map[string]bool{"localhost": true, "127.0.1.1": true, "10.0.0.1": false} {
		if got := resolvesToLoopback(t.Context(), host); got != want {
			t.Errorf("%s: got %t", host, got)
		}
	}
}

func TestProxyAdmitsTheNetworksOfTheRules(t *testing.T) {
	// Each rule is an address and a database.
	for rules, want := range map[string]string{
		"10.0.0.7/255.255.255.0=a":                    "10.0.0.0/24",
		"0.0.0.0/0.0.0.0=a":                           "0.0.0.0/0",
		"0.0.0.0/0.0.0.0=a ::/::=a":                   "all",
		"all=a all=b":                                 "all",
		"10.0.0.0/255.0.0.0=a fd00::/ffff::=a":        "10.0.0.0/8 fd00::/16",
		"10.0.0.0/255.0.0.0=a 11.0.0.0/255.0.0.0=b":   "obstacle",
		"10.0.0.0/255.0.0.0=a 10.1.0.0/255.255.0.0=b": "obstacle",
		"all=a 0.0.0.0/0.0.0.0=b":                     "--allow",
		"app.corp=a db.corp=a":                        "--allow",
		"samenet=a 10.0.0.0/255.0.0.0=a":              "--allow",
		"app.corp=a db.corp=b":                        "obstacle",
		"samenet=a":                                   "--allow",
		"app.corp=a":                                  "--allow",
		"10.0.0.0/255.0.255.0=a":                      "--allow",
	} {
		var parsed []remoteRule
		for rule := range strings.FieldsSeq(rules) {
			address, grant, _ := strings.Cut(rule, "=")
			parsed = append(parsed, remoteRule{Address: address, Method: "md5", Grant: grant})
		}
		networks, problem := admittedNetworks(parsed)
		got := strings.Join(networks.List(), " ")
		if ruleObstacles(parsed) != nil {
			got += "obstacle"
		} else if problem != "" {
			got += "--allow"
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", rules, got, want)
		}
	}
}

// parseRules reads rules of the form "ADDRESS GRANT METHOD", separated by semicolons.
func parseRules(text string) (rules []remoteRule) {
	text = strings.NewReplacer("v4", "0.0.0.0/0.0.0.0", "v6", "::/::", "lan", "10.0.0.0/255.255.255.0",
		"standby", "10.0.0.5/255.255.255.255", "vpn", "10.8.0.0/255.255.0.0").Replace(text)
	for i, rule := range strings.Split(text, ";") {
		f := strings.Fields(rule)
		rules = append(rules, remoteRule{Line: i + 1, Address: f[0], Grant: f[1], Method: f[2]})
	}
	return rules
}

func TestRejectsThatTreatAllAdmittedClientsAlikeAreAccepted(t *testing.T) {
	for rules, accepted := range map[string]bool{
		"v4 root reject; v6 root reject; all any md5":                               true,
		"v6 root reject; v4 root reject; app.corp any md5":                          true,
		"v4 root reject; v4 any md5; v6 root reject; v6 any md5":                    true,
		"v4 root reject; v4 ops reject; v6 ops reject; v6 root reject; all any md5": true,
		"v4 root reject; lan any md5; vpn any md5":                                  true,
		"lan root reject; lan any md5":                                              true,
		"samenet root reject; samenet any md5":                                      true,
		"lan app md5; all root reject; lan any md5":                                 true,
		"vpn any reject; v6 any reject; lan any md5":                                true,

		"v4 root reject; all any md5":                false,
		"v4 root reject; app.corp any md5":           false,
		"v4 root reject; v6 ops reject; all any md5": false,
		"standby any reject; lan any md5":            false,
		"samenet root reject; lan any md5":           false,
		"lan root reject; lan any md5; vpn any md5":  false,
		"lan any md5; v4 root reject; vpn any md5":   false,
		"v4 any md5; all root reject; v6 any md5":    false,
	} {
		if got := ruleObstacles(trimRejects(parseRules(rules))); (got == nil) != accepted {
			t.Errorf("%s: got %q", rules, got)
		}
	}
}

func TestAdviceForUnequalRulesNarrowsAccess(t *testing.T) {
	for rules, want := range map[string]string{
		"lan any md5; standby replication md5":                 "remove line 2 of pg_hba.conf,",
		"standby replication md5; v4 any md5; v6 any md5":      "remove line 1 of pg_hba.conf,",
		"all root reject; lan any md5; vpn any md5; vpn x md5": "remove line 4 of pg_hba.conf,",
		"lan a md5; vpn b md5":                                 "keep only rules that every network may have",
		// Without the first rule, a password would replace the certificate.
		"standby any cert; lan any md5": "keep only rules that every network may have",
	} {
		got := ruleObstacles(trimRejects(parseRules(rules)))
		if len(got) != 1 || !strings.HasPrefix(got[0], want) || !strings.Contains(got[0], "would widen access") {
			t.Errorf("%s: got %q, want %q", rules, got, want)
		}
	}
}
