package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// AccessRecord encodes an access list, for SetAccess and for agents.
func AccessRecord(a cluster.Access) *storagev1.AccessRecord {
	r := &storagev1.AccessRecord{Enforced: a.Enforced, Version: uint64(a.Version)}
	r.ExactHosts, r.WildcardHosts = a.ExactHosts, a.WildcardHosts
	for _, g := range a.Grants {
		r.Grants = append(r.Grants, &storagev1.GrantRecord{
			Name: g.Name, Role: uint32(g.Role), Produce: g.Produce, Consume: g.Consume, ExpiresAt: nanos(g.Expires),
			TokenHash: []byte(g.TokenHash), Host: g.Host,
		})
	}
	return r
}

// AccessOf decodes an access list. It is the inverse of AccessRecord.
func AccessOf(r *storagev1.AccessRecord) cluster.Access {
	a := cluster.Access{Enforced: r.GetEnforced(), Version: cluster.Revision(r.GetVersion())}
	a.ExactHosts, a.WildcardHosts = r.GetExactHosts(), r.GetWildcardHosts()
	for _, g := range r.GetGrants() {
		a.Grants = append(a.Grants, cluster.Grant{
			Name: g.GetName(), Role: cluster.Role(g.GetRole()), Produce: g.GetProduce(), Consume: g.GetConsume(),
			Expires: fromNanos(g.GetExpiresAt()), TokenHash: string(g.GetTokenHash()), Host: g.GetHost(),
		})
	}
	return a
}

// setAccess replaces the access list. It is a compare-and-swap, so that concurrent administrators cannot overwrite each
// other's changes.
func (st *state) setAccess(c *storagev1.SetAccess) Result {
	if v := cluster.Revision(c.GetExpectVersion()); v != st.access.Version {
		return refused(cluster.Errorf(cluster.ReasonStaleEpoch,
			"the access list changed concurrently at revision %d; try again", st.access.Version))
	}
	a := AccessOf(c.GetAccess())
	if len(a.Grants) > cluster.MaxGrants {
		return refused(cluster.Invalid("grants", "%d; at most %d", len(a.Grants), cluster.MaxGrants))
	}
	for i, g := range a.Grants {
		if err := g.Validate(); err != nil {
			return refused(err)
		}
		if i > 0 && a.Grants[i-1].Name >= g.Name {
			return refused(cluster.Invalid("grants", "%s is duplicated or out of order", g.Name))
		}
	}
	a.Version = cluster.Revision(st.next)
	for _, what := range st.accessChanges(st.access, a) {
		st.event(cluster.EventAccessChanged, what[0], "", what[1])
	}
	st.access = a
	st.set(keyAccess, marshal(AccessRecord(a)))
	st.forceRevision()
	return Result{}
}

// dropAdmission deletes a daemon's admission, if any, to prevent reuse.
func (st *state) dropAdmission(name string) {
	if g, _ := st.access.Grant(name); g.Host == "" {
		return
	}
	st.access = st.access.Without(name)
	st.access.Version = cluster.Revision(st.next)
	st.set(keyAccess, marshal(AccessRecord(st.access)))
}

// accessChanges returns the subject and the text of an event for each difference.
func (st *state) accessChanges(was, is cluster.Access) (out [][2]string) {
	if was.Enforced != is.Enforced {
		text := st.reworded("grants are needed from now on", "access control enabled")
		if !is.Enforced {
			text = st.reworded("whoever has a certificate may do everything", "access control disabled")
		}
		out = append(out, [2]string{"", text})
	}
	if is.ExactHosts && (!was.ExactHosts || !slices.Equal(was.WildcardHosts, is.WildcardHosts)) {
		out = append(out,
			[2]string{"", fmt.Sprintf("hosts that may use a wildcard certificate: %d", len(is.WildcardHosts))})
	}
	for _, g := range is.Grants {
		if old, ok := was.Grant(g.Name); !ok || describeGrant(old) != describeGrant(g) {
			out = append(out, [2]string{g.Name, describeGrant(g)})
		} else if old.TokenHash != g.TokenHash {
			out = append(out, [2]string{g.Name, st.reworded("another token", "token replaced")})
		}
	}
	for _, g := range was.Grants {
		if _, ok := is.Grant(g.Name); !ok {
			out = append(out, [2]string{g.Name, "revoked"})
		}
	}
	return out
}

func describeGrant(g cluster.Grant) string {
	parts := slices.DeleteFunc([]string{g.Role.String(), topicsOf("produces into", g.Produce),
		topicsOf("consumes", g.Consume)}, func(s string) bool { return s == "" })
	if g.Host != "" {
		parts = append(parts, "admitted at "+g.Host)
	}
	if !g.Expires.IsZero() {
		parts = append(parts, fmt.Sprintf("until %s", g.Expires.Format("2006-01-02 15:04:05Z07:00")))
	}
	return strings.Join(parts, ", ")
}

func topicsOf(verb string, topics []string) string {
	if len(topics) == 0 {
		return ""
	}
	return verb + " " + strings.Join(topics, " ")
}
