package controller

import (
	"context"
	"crypto/rand"
	"encoding/base64"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// granted says who may do what.
func (c *Controller) granted() cluster.Access { return fsm.Get(c.machine, fsm.Reader.Access) }

// ListAccess answers on any controller.
func (c *Controller) ListAccess(ctx context.Context, _ *planev1.ListAccessRequest) (*planev1.ListAccessResponse, error) {
	if err := c.Barrier(ctx); err != nil {
		return nil, err
	}
	a := c.granted()
	res := &planev1.ListAccessResponse{Enforced: a.Enforced}
	for _, g := range a.Grants {
		res.Grants = append(res.Grants, wire.GrantToProto(g))
	}
	return res, nil
}

// SyncAccess gives agents the list when they have an older one.
func (c *Controller) SyncAccess(_ context.Context, req *planev1.SyncAccessRequest) (*planev1.SyncAccessResponse, error) {
	a := c.granted()
	if uint64(a.Version) == req.GetVersion() {
		return &planev1.SyncAccessResponse{Version: req.GetVersion()}, nil
	}
	return wire.AccessToProto(a), nil
}

// tokenPrefix lets people and scanners of source code see what a token is.
const tokenPrefix = "npt_"

// GrantAccess says what a name may do. A token that it makes is kept nowhere, only its hash.
func (c *Controller) GrantAccess(ctx context.Context, req *planev1.GrantAccessRequest) (*planev1.GrantAccessResponse, error) {
	if req.GetGrant().GetRole() > planev1.Access_ACCESS_ADMIN {
		return nil, cluster.Invalid("role", "must be viewer, operator or admin")
	}
	g, res := wire.GrantFromProto(req.GetGrant()), &planev1.GrantAccessResponse{}
	if req.GetGrant().GetToken() {
		b := make([]byte, 32)
		if _, err := rand.Read(b); err != nil {
			return nil, err
		}
		res.Token = tokenPrefix + base64.RawURLEncoding.EncodeToString(b)
		g.TokenHash = access.HashToken(res.Token)
	}
	return res, c.changeAccess(ctx, func(a cluster.Access) (cluster.Access, error) { return a.With(g), g.Validate() })
}

// RevokeAccess takes back what a name may do.
func (c *Controller) RevokeAccess(ctx context.Context, req *planev1.RevokeAccessRequest) (*planev1.RevokeAccessResponse, error) {
	return &planev1.RevokeAccessResponse{}, c.changeAccess(ctx, func(a cluster.Access) (cluster.Access, error) {
		if _, ok := a.Grant(req.GetName()); !ok {
			return a, cluster.NotFound("%s has no grant", req.GetName())
		}
		return a.Without(req.GetName()), nil
	})
}

// EnforceAccess says whether grants are needed. Who turns it on must be able to turn it off again.
func (c *Controller) EnforceAccess(ctx context.Context, req *planev1.EnforceAccessRequest) (*planev1.EnforceAccessResponse, error) {
	if who := access.CallerOf(ctx); req.GetEnforced() && !who.IsAdmin() {
		e := cluster.Errorf(cluster.ReasonBlocked, "you would shut yourself out: ask with TLS, and as somebody who is an administrator then (naradctl-plane cluster access grant NAME --role admin)")
		if who != nil && who.Name != "" {
			e.Message = "you would shut yourself out: first make " + who.Name + " an administrator (naradctl-plane cluster access grant " + who.Name + " --role admin)"
		}
		return nil, e
	}
	return &planev1.EnforceAccessResponse{}, c.changeAccess(ctx, func(a cluster.Access) (cluster.Access, error) {
		a.Enforced = req.GetEnforced()
		return a, nil
	})
}

func (c *Controller) changeAccess(ctx context.Context, change func(cluster.Access) (cluster.Access, error)) error {
	done, err := c.lead(ctx)
	if err != nil {
		return err
	}
	defer done()
	was := c.granted()
	is, err := change(was)
	if err != nil {
		return err
	}
	_, err = c.do(ctx, "", &storagev1.SetAccess{
		Access: fsm.AccessRecord(is), ExpectVersion: uint64(was.Version),
	})
	return err
}
