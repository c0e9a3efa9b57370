package cli

import (
	"strings"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// TestCompletionOffersExistingNames invokes completion as the shell scripts do.
func TestCompletionOffersExistingNames(t *testing.T) {
	a := serveAnswers(t)
	a.script(&planev1.ListTopicsResponse{Topics: []*planev1.Topic{{Name: "orders"}, {Name: "returns"}}})
	a.script(members(member("node-1", false, 3), member("node-2", false, 3)))
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"topic", "describe", "or"}, "orders\nreturns\n:4\n"},
		{[]string{"topic", "describe", "orders", ""}, ":4\n"},
		{[]string{"topic", "create", "new", "--follow", ""}, "orders\nreturns\n:4\n"},
		{[]string{"cluster", "move", "start", "or"}, "orders/\nreturns/\n:6\n"},
		{[]string{"cluster", "decommission", "node-1", ""}, "node-1\nnode-2\n:4\n"},
		{[]string{"cluster", "members", "node-1", ""}, "node-1\nnode-2\n:4\n"},
		{[]string{"routes", "or"}, "orders\nreturns\n:4\n"},
		{[]string{"cluster", "access", "grant", "alice", "--role", ""}, "viewer\noperator\nadmin\n:4\n"},
		{[]string{"group", "reset", "orders", "billing", "--to", ""}, "start\nend\n:4\n"},
	} {
		r := run(t, "", append([]string{"__complete", c.args[0], "--addr", a.address}, c.args[1:]...)...)
		if got := r.stdout; got != c.want {
			t.Errorf("%s: offered %q, want %q", strings.Join(c.args, " "), got, c.want)
		}
	}
}
