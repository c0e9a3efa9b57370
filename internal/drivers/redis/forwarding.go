package redis

import (
	"context"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// ForwardingAccess implements contract.Extras. Redis has no rules by address, but without a password a firewall or
// protected mode is its only guard, and forwarding would bypass the first and be stopped by the second.
func (d *Driver) ForwardingAccess(ctx context.Context, p driver.Partition, _ string) (listen.Access, error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return listen.Access{}, err
	}
	defer s.disconnect()
	users, err := s.client.users(ctx)
	access := listen.Access{Allow: listen.All()}
	if slices.ContainsFunc(users, admitsAnybody) {
		access.Obstacles = []string{"make the server ask for a password: give the store a password_file on each " +
			"host, and set that password with CONFIG SET requirepass, and in its configuration file so that it " +
			"outlasts a restart"}
	}
	return access, err
}

// admitsAnybody reports whether a line of ACL LIST lets new connections in without a login.
func admitsAnybody(line string) bool {
	words := strings.Fields(line)
	return strings.HasPrefix(line, "user default ") && slices.Contains(words, "on") && slices.Contains(words, "nopass")
}
