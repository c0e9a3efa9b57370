package access

import "context"

// RequireAdmin returns an error if access control is enforced and the caller is not an admin. Handlers use it when only
// some arguments need that role. action starts the error message.
func RequireAdmin(ctx context.Context, action string) error {
	c := CallerOf(ctx)
	if c == nil || c.unrestricted() || c.IsAdmin() {
		return nil
	}
	return forbidden("%s requires the admin role, which %s does not have", action, c.Name)
}
