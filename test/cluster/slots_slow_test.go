//go:build slow

package cluster_test

import "testing"

func TestBuiltinPostgreSQLConsumersFollowTenMoves(t *testing.T) {
	t.Parallel()
	startConsumers(t).run(10)
}
