package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// checkFollower verifies that the following topic resumes where it stopped.
func (o *opened) checkFollower() {
	o.Helper()
	records := o.consume(followerTopic, "audit", func(seen map[uint64]bool) bool {
		return uint64(len(seen)) == o.set.Acknowledged
	})
	early := 0
	for _, n := range records {
		if n < settled {
			early++
		}
	}
	if early != settled {
		o.Errorf("the follower has %d copies of the first %d records", early, settled)
	}
}

// checkTenants verifies that the directory store's moves finish with every row.
func (o *opened) checkTenants() {
	o.Helper()
	for i, owner := range o.set.TenantOwners {
		var want []int
		for row := range tenantRows {
			want = append(want, i*tenantRows+row)
		}
		conn, err := o.services.dialTenant(o.ctx, owner, i)
		o.must(err)
		o.must(harness.Poll(o.ctx, fmt.Sprintf("%s serves tenant %d", owner, i), func() error {
			rows, err := conn.Read(o.ctx)
			return errors.Join(err, harness.Check(slices.Equal(rows, want), "rows %v, want %v", rows, want))
		}))
	}
}

// checkGrants verifies that the grants exist and that the token is still accepted.
func (o *opened) checkGrants() {
	o.Helper()
	list, err := o.cluster.CLI(o.ctx, "cluster", "access", "list")
	o.must(err)
	for _, want := range []string{"shop.*" + topic, "monitoring.*viewer"} {
		if !regexp.MustCompile(want).MatchString(list) {
			o.Errorf("no grant matches %q:\n%s", want, list)
		}
	}
	_, err = o.cluster.CLI(o.ctx, "topic", "list", "--token-file", filepath.Join(o.dir, tokenFile))
	o.must(err)
}
