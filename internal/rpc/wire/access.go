package wire

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// GrantToProto leaves out the hash of a token.
func GrantToProto(g cluster.Grant) *planev1.Grant {
	return &planev1.Grant{
		Name: g.Name, Role: planev1.Access(g.Role), Produce: g.Produce, Consume: g.Consume,
		ExpiresAt: TimeToProto(g.Expires), Token: g.TokenHash != "", Host: g.Host,
	}
}

// GrantFromProto is the inverse of GrantToProto.
func GrantFromProto(g *planev1.Grant) cluster.Grant {
	return cluster.Grant{
		Name: g.GetName(), Role: cluster.Role(g.GetRole()), Produce: g.GetProduce(), Consume: g.GetConsume(),
		Expires: TimeFromProto(g.GetExpiresAt()), Host: g.GetHost(),
	}
}

// AccessToProto converts the access list for agents, including token hashes.
func AccessToProto(a cluster.Access) *planev1.SyncAccessResponse {
	out := &planev1.SyncAccessResponse{Version: uint64(a.Version), Enforced: a.Enforced}
	out.ExactHosts, out.WildcardHosts = a.ExactHosts, a.WildcardHosts
	for _, g := range a.Grants {
		out.Grants = append(out.Grants, GrantToProto(g))
		out.TokenHashes = append(out.TokenHashes, []byte(g.TokenHash))
	}
	return out
}

// AccessFromProto is the inverse of AccessToProto.
func AccessFromProto(m *planev1.SyncAccessResponse) cluster.Access {
	a := cluster.Access{Version: cluster.Revision(m.GetVersion()), Enforced: m.GetEnforced()}
	a.ExactHosts, a.WildcardHosts = m.GetExactHosts(), m.GetWildcardHosts()
	for i, g := range m.GetGrants() {
		grant := GrantFromProto(g)
		if i < len(m.GetTokenHashes()) {
			grant.TokenHash = string(m.GetTokenHashes()[i])
		}
		a.Grants = append(a.Grants, grant)
	}
	return a
}
