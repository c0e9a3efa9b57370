package access

import "context"

// RequireAdmin is for calls that need the admin role only for some arguments. action starts the error message.
func RequireAdmin(ctx context.Context, action string) error {
	c := CallerOf(ctx)
	if c == nil || c.unrestricted() || c.IsAdmin() {
		return nil
	}
	return forbidden("%s requires the admin role, which %s does not have", action, c.Name)
}
