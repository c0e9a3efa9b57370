package etcd_test

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/consensus/etcd"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// enableAuth creates root and a user who may only access the tests' prefixes.
func enableAuth(t *testing.T, admin *clientv3.Client) {
	t.Helper()
	ctx := consensustest.Context(t)
	for _, step := range []func() error{
		func() error { _, err := admin.UserAdd(ctx, "root", "secret"); return err },
		func() error { _, err := admin.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := admin.RoleAdd(ctx, "plane"); return err },
		func() error {
			_, err := admin.RoleGrantPermission(ctx, "plane", "/test/", clientv3.GetPrefixRangeEnd("/test/"),
				clientv3.PermissionType(clientv3.PermReadWrite))
			return err
		},
		func() error { _, err := admin.UserAdd(ctx, "plane", "password"); return err },
		func() error { _, err := admin.UserGrantRole(ctx, "plane", "plane"); return err },
		func() error { _, err := admin.AuthEnable(ctx); return err },
	} {
		must.OK(t, step())
	}
}

// A restart of etcd invalidates its tokens. Debian 12's etcd 3.4 also rejects a login that carries one.
func TestPasswordUserSurvivesRestart(t *testing.T) {
	need.Programs(t, "etcd")
	t.Parallel()
	for name, server := range map[string]string{"built": etcdBinary(t), "installed": "etcd"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// Frequent snapshots keep etcd from recreating tokens when it replays its log.
			on := singleMember(t, server, "--bcrypt-cost", "4", "--snapshot-count", "5")
			enableAuth(t, client(t, on))
			c := newClusterWith(t, on, 2, 1000, nil, func(cfg *etcd.Config) {
				cfg.User, cfg.Password = "plane", "password"
			})
			for range 20 {
				consensustest.Propose(t, c, "before")
			}
			must.OK(t, on.Stop())
			wantTrouble(t, c, "etcd does not answer")
			must.OK(t, on.Members[0].Start())
			wantTrouble(t, c, "")
			consensustest.Propose(t, c, "after")
			consensustest.Alike(t, c)

			root, err := clientv3.New(clientv3.Config{
				Endpoints: on.Endpoints, Username: "root", Password: "secret", Logger: zap.NewNop(),
			})
			must.OK(t, err)
			defer root.Close()
			_, err = root.UserRevokeRole(consensustest.Context(t), "plane", "plane")
			must.OK(t, err)
			wantTrouble(t, c, "etcd denies access")
		})
	}
}
