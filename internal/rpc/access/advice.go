package access

import (
	"cmp"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// grantCommand returns the command that adds one flag's permission to the caller's grant. A grant replaces the
// previous one, so the command repeats the current role, topics and expiry.
func (c *Caller) grantCommand(flag, value string) cmdline.Command {
	args := []string{cmp.Or(c.Name, "NAME")}
	if flag != "--role" && c.grant.Role != cluster.RoleNone {
		args = append(args, "--role", c.grant.Role.String())
	}
	for _, topic := range c.grant.Produce {
		args = append(args, "--produce", topic)
	}
	for _, topic := range c.grant.Consume {
		args = append(args, "--consume", topic)
	}
	if !c.grant.Expires.IsZero() {
		args = append(args, "--until", c.grant.Expires.UTC().Format(time.RFC3339))
	}
	return cmdline.AccessGrant.WithAll(args).With(flag, value)
}
