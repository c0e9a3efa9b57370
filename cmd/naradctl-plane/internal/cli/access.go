package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) accessCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "access", SuggestFor: []string{"role", "roles", "user", "users", "token", "tokens"},
		Short: "Manage access control",
		Long: `Manage access control. Until it is enforced, every certificate from the cluster's CA has full access.

  viewer      reads the cluster's state and metrics
  operator    also moves partitions, drains nodes, creates topics and changes settings
  admin       has full access

Producers and consumers need no role, only --produce or --consume. Daemons need no grant, because
their certificates name their hosts; a daemon on a new host needs "access admit". If you are locked
out, use a controller's certificate, which always has full access.`,
		Example: `  naradctl-plane cluster access grant alice --role admin              # the name in her certificate
  naradctl-plane cluster access grant billing --consume 'orders*' --token > billing.token
  naradctl-plane cluster access enforce on`,
	}
	cmd.AddCommand(a.accessListCommand(), a.accessGrantCommand(), a.accessRevokeCommand(), a.accessEnforceCommand(),
		a.accessCallsCommand())
	cmd.AddCommand(a.accessAdmitCommand())
	return cmd
}

func (a *app) accessListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the grants",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return show(cmd.Context(), a, clients.ListAccess,
				&planev1.ListAccessRequest{}, func(w io.Writer, m *planev1.ListAccessResponse) {
					row(w, "NAME", "ROLE", "PRODUCES INTO", "CONSUMES", "BY", "UNTIL")
					for _, g := range byName(m.GetGrants(), (*planev1.Grant).GetName) {
						by := "certificate"
						if g.GetToken() {
							by = "token"
						} else if g.GetHost() != "" {
							by = "host:" + g.GetHost()
						}
						row(w, g.GetName(), roleWord(g.GetRole()), strings.Join(g.GetProduce(), " "),
							strings.Join(g.GetConsume(), " "), by, timestamp(g.GetExpiresAt()))
					}
					a.warnOfAccess(m.GetWarnings())
					if !m.GetEnforced() {
						cmdline.Fprintln(w, "not enforced: every certificate from the cluster's CA has full access")
					}
				})
		},
	}
}

func roleWord(r planev1.Access) string {
	if r == planev1.Access_ACCESS_UNSPECIFIED {
		return ""
	}
	return enumWord(r, "ACCESS_")
}

func (a *app) accessGrantCommand() *cobra.Command {
	var role, until string
	var produce, consume []string
	var token bool
	cmd := &cobra.Command{
		Use: "grant NAME", SuggestFor: []string{"add", "create", "set"},
		Short: "Set the permissions of a user or a program",
		Long: `Set the permissions of NAME, replacing its previous role and topics. NAME is the common name of a
client certificate.

With --token, a token is created instead and printed once, and replaces any previous token. Use the
token with --token-file or as "Authorization: Bearer", over TLS or on loopback. Without --token, an
unexpired token of NAME stays valid, and keeps its expiry unless you pass --until.`,
		Example: `  naradctl-plane cluster access grant alice --role operator
  naradctl-plane cluster access grant shop --produce orders --produce 'returns-*'
  naradctl-plane cluster access grant ci --role viewer --token --until 2160h > ci.token`,
		RunE: func(cmd *cobra.Command, args []string) error {
			g := &planev1.Grant{Name: args[0], Produce: produce, Consume: consume, Token: token}
			if role != "" {
				r, ok := planev1.Access_value["ACCESS_"+strings.ToUpper(role)]
				if !ok || r < 1 || r > int32(planev1.Access_ACCESS_ADMIN) {
					return withCode(codeUsage, fmt.Errorf("--role %q: must be viewer, operator or admin", role))
				}
				g.Role = planev1.Access(r)
			}
			if until != "" {
				end, err := parseExpiry(until, time.Now())
				if err != nil {
					return withCode(codeUsage, fmt.Errorf("--until: %w", err))
				}
				g.ExpiresAt = timestamppb.New(end)
			}
			return show(cmd.Context(), a, clients.GrantAccess,
				&planev1.GrantAccessRequest{Grant: g}, func(w io.Writer, m *planev1.GrantAccessResponse) {
					if m.GetNotice() != "" {
						cmdline.Fprintf(a.stderr, "%s: %s\n", args[0], m.GetNotice())
					}
					if token {
						cmdline.Fprintln(w, m.GetToken())
						return
					}
					cmdline.Fprintf(w, "%s: granted\n", args[0])
				})
		},
	}
	f := cmd.Flags()
	f.StringVar(&role, "role", "", "viewer, operator or admin; omit for a producer or consumer")
	f.StringArrayVar(&produce, "produce", nil, "topic to allow writing to, or a prefix followed by * (repeatable)")
	f.StringArrayVar(&consume, "consume", nil, "topic to allow reading, or a prefix followed by * (repeatable)")
	f.StringVar(&until, "until", "", "expiry, as a time (2027-03-31T12:00:00Z) or a duration from now")
	f.BoolVar(&token, "token", false, "create a token and print it")
	return cmd
}

func (a *app) warnOfAccess(warnings []string) {
	for _, warning := range warnings {
		cmdline.Fprintln(a.stderr, "warning:", warning)
	}
}

func (a *app) accessAdmitCommand() *cobra.Command {
	var host, until string
	var controller bool
	cmd := &cobra.Command{
		Use: "admit NAME --host HOST", SuggestFor: []string{"join", "approve"},
		Short: "Allow a node or a controller to join from a new host",
		Long: `Allow the node NAME to join, or to move to another host, while access control is enforced. The daemon's
certificate must name HOST, without a wildcard. An agent that is already waiting joins within seconds.

The host gets an agent's access immediately, or full access with --controller. A daemon that has
joined stays a member after the admission expires.`,
		Example: `  naradctl-plane cluster access admit node-4 --host node-4.example.com
  naradctl-plane cluster access admit ctl-4 --host 10.0.0.4 --controller
  naradctl-plane cluster access revoke node:node-4    # withdraw an unused admission`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if host == "" {
				return withCode(codeUsage, errors.New("--host is required"))
			}
			end, err := parseExpiry(until, time.Now())
			if err != nil {
				return withCode(codeUsage, fmt.Errorf("--until: %w", err))
			}
			g := &planev1.Grant{Name: cluster.NodeAdmission + args[0], Host: host, ExpiresAt: timestamppb.New(end)}
			if controller {
				g.Name = cluster.ControllerAdmission + args[0]
			}
			err = show(cmd.Context(), a, clients.GrantAccess, &planev1.GrantAccessRequest{Grant: g},
				func(w io.Writer, _ *planev1.GrantAccessResponse) {
					cmdline.Fprintf(w, "%s may join from %s until %s\n", args[0], host, timestamp(g.GetExpiresAt()))
				})
			if e := cluster.AsError(err); e != nil && e.Field == "role" { // an older leader ignores the host
				return withCode(codeRefused,
					errors.New("upgrade the controllers first (see: "+cmdline.Upgrade.String()+")"))
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&host, "host", "", "DNS name or IP address in the daemon's certificate")
	f.StringVar(&until, "until", "24h", "deadline for joining, as a time or a duration from now")
	f.BoolVar(&controller, "controller", false, "admit a controller instead of a node")
	return cmd
}

// parseExpiry parses a time, or a duration from now.
func parseExpiry(s string, now time.Time) (time.Time, error) {
	if d, err := config.ParseDuration(s); err == nil {
		if d <= 0 {
			return now, fmt.Errorf("%s is in the past", s)
		}
		return now.Add(d), nil
	}
	for _, layout := range []string{time.RFC3339, time.DateTime, time.DateOnly} {
		if t, err := time.ParseInLocation(layout, strings.ToUpper(s), time.Local); err == nil {
			if t.Before(now) {
				return t, fmt.Errorf("%s is in the past", s)
			}
			return t, nil
		}
	}
	return now, fmt.Errorf("%q is neither a time such as 2027-03-31T12:00:00Z nor a duration such as 2160h", s)
}

func (a *app) accessRevokeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "revoke NAME", SuggestFor: []string{"delete", "remove", "rm"},
		Short: "Delete a grant and end its open calls",
		RunE: func(cmd *cobra.Command, args []string) error {
			return show(cmd.Context(), a, clients.RevokeAccess,
				&planev1.RevokeAccessRequest{Name: args[0]}, func(w io.Writer, _ *planev1.RevokeAccessResponse) {
					cmdline.Fprintf(w, "%s: revoked\n", args[0])
				})
		},
	}
}

func (a *app) accessEnforceCommand() *cobra.Command {
	return &cobra.Command{
		Use: "enforce on|off", Short: "Enable or disable access control",
		Long: `Enable or disable access control. "on" requires TLS and the admin role; first check in "access list"
that every program has a grant. "on" also stops accepting wildcard certificates for hosts that do not
depend on one. "off" gives every certificate and token full access again.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			args[0] = strings.ToLower(args[0])
			if args[0] != "on" && args[0] != "off" {
				return withCode(codeUsage, errors.New("the argument must be on or off"))
			}
			req := &planev1.EnforceAccessRequest{Enforced: args[0] == "on"}
			return withBlockers(show(cmd.Context(), a, clients.EnforceAccess,
				req, func(w io.Writer, m *planev1.EnforceAccessResponse) {
					a.warnOfAccess(m.GetWarnings())
					cmdline.Fprintf(w, "grants are enforced: %s\n", args[0])
				}))
		},
	}
}

func (a *app) accessCallsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "calls", Short: "List the API calls and the permission that each requires",
		RunE: func(*cobra.Command, []string) error {
			var calls []any
			var rows [][]any
			for _, m := range access.Methods() {
				name, needs := string(m.Parent().Name())+"."+string(m.Name()), needWord(access.Need(m))
				route := strings.Join(rest.Patterns(m), ", ")
				calls = append(calls, map[string]any{"call": name, "needs": needs, "route": route})
				rows = append(rows, []any{name, needs, route})
			}
			return a.printFields(map[string]any{"calls": calls}, func(w io.Writer) {
				row(w, "CALL", "NEEDS", "ROUTE")
				for _, cells := range rows {
					row(w, cells...)
				}
			})
		},
	}
}

func needWord(n planev1.Access) string {
	if n == planev1.Access_ACCESS_UNSPECIFIED {
		n = planev1.Access_ACCESS_ADMIN
	}
	return enumWord(n, "ACCESS_")
}
