package postgresql

import (
	"net/netip"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/listen"
)

// clientSet is the set of addresses of one IP version that a rule of pg_hba.conf names.
type clientSet struct {
	network netip.Prefix
	// name is a host name or a keyword, which stands for an unknown part of network. It is empty for all of network.
	name string
}

func (r remoteRule) rejects() bool { return r.Method == "reject" }

func (r remoteRule) clients() (sets []clientSet) {
	networks, name := r.networks(), ""
	if networks == nil {
		networks, name = listen.All(), r.Address
	}
	for _, network := range networks {
		sets = append(sets, clientSet{network, name})
	}
	return sets
}

// covers reports whether every client of other is certainly in c.
func (c clientSet) covers(other clientSet) bool {
	return c == other || c.name == "" && listen.Networks{c.network}.Covers(listen.Networks{other.network})
}

// clientRules describes how pg_hba.conf treats a set of clients that some rule admits.
type clientRules struct {
	clientSet
	// lastGrant is the index of the last rule that names and admits the set.
	lastGrant int
	// covering maps the index of each rule that matches all of the set's addresses to the number of distinct grants
	// that precede the rule for this set. The server applies the first matching rule, so that position matters.
	covering map[int]int
}

// admittedClients returns the rules of each set of clients that a rule admits.
func admittedClients(rules []remoteRule) (admitted []clientRules) {
	named, lastGrant := make([][]clientSet, len(rules)), map[clientSet]int{}
	for i, r := range rules {
		named[i] = r.clients()
		for _, set := range named[i] {
			if !r.rejects() {
				lastGrant[set] = i
			}
		}
	}
	for set, last := range lastGrant {
		c, grants := clientRules{set, last, map[int]int{}}, map[string]bool{}
		for i, r := range rules {
			if slices.ContainsFunc(named[i], func(outer clientSet) bool { return outer.covers(set) }) {
				c.covering[i] = len(grants)
				if !r.rejects() {
					grants[r.Method+" "+r.Grant] = true
				}
			}
		}
		admitted = append(admitted, c)
	}
	return admitted
}

// allHave reports whether every set of clients is covered by a rule that satisfies match.
func allHave(admitted []clientRules, match func(index, position int) bool) bool {
	return !slices.ContainsFunc(admitted, func(c clientRules) bool {
		for index, position := range c.covering {
			if match(index, position) {
				return false
			}
		}
		return true
	})
}

func (r remoteRule) sameEffect(other remoteRule) bool {
	return r.Method == other.Method && r.Grant == other.Grant
}

// trimRejects removes the reject rules that forwarding does not affect. Such a rule either applies to all admitted
// clients alike, or precedes no grant for its addresses: the server also refuses a client that matches no rule.
func trimRejects(rules []remoteRule) (remaining []remoteRule) {
	admitted := admittedClients(rules)
	for i, r := range rules {
		if !r.rejects() || singlesOut(rules, i, admitted) {
			remaining = append(remaining, r)
		}
	}
	return remaining
}

// singlesOut reports whether the reject rule at index i may refuse a client that would pass from another address.
func singlesOut(rules []remoteRule, i int, admitted []clientRules) bool {
	rejected, shared := rules[i].clients(), map[int]bool{}
	for _, c := range admitted {
		overlaps := func(set clientSet) bool { return set.network.Overlaps(c.network) }
		if c.lastGrant < i || !slices.ContainsFunc(rejected, overlaps) {
			continue
		}
		position, covered := c.covering[i]
		alike := func(k, at int) bool { return at == position && rules[k].sameEffect(rules[i]) }
		if !covered || !shared[position] && !allHave(admitted, alike) {
			return true
		}
		shared[position] = true
	}
	return false
}

// equalizingStep returns advice that gives all clients the same rules by taking access away. The advice names lines
// only if other rules remain, and if no client of a removed line can fall through to a rule with another method.
func equalizingStep(rules []remoteRule) string {
	grants := slices.DeleteFunc(slices.Clone(rules), remoteRule.rejects)
	admitted := admittedClients(grants)
	var lines []string
	fallsThrough := false
	for i, r := range grants {
		if !allHave(admitted, func(k, _ int) bool { return grants[k].sameEffect(r) }) {
			lines = append(lines, r.location())
			otherMethod := func(later remoteRule) bool { return later.Method != r.Method }
			fallsThrough = fallsThrough || slices.ContainsFunc(grants[i+1:], otherMethod)
		}
	}
	if fallsThrough || len(lines) == 0 || len(lines) == len(grants) {
		return "keep only rules that every network may have, and list them in the same order for each network in " +
			"pg_hba.conf"
	}
	return "remove " + some(lines) + ", whose clients then lose that access"
}
