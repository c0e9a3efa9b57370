package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) accessCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "access", SuggestFor: []string{"role", "roles", "user", "users", "token", "tokens"},
		Short: "Say who may do what",
		Long: `Say who may do what. Until it is enforced, whoever has a certificate of the cluster's authority may do everything.

  viewer      looks
  operator    moves partitions, drains nodes, creates topics, changes settings
  admin       does everything

Clients of topics need no role: --produce and --consume name what they may write to and read. Daemons need no grant: their certificates name
their hosts, and an agent acts for the nodes of its host alone. A controller's own certificate may do everything, which is the way back in.`,
		Example: `  naradctl-plane cluster access grant alice --role admin              # the name in her certificate
  naradctl-plane cluster access grant billing --consume 'orders*' --token > billing.token
  naradctl-plane cluster access enforce on`,
	}
	cmd.AddCommand(a.accessListCommand(), a.accessGrantCommand(), a.accessRevokeCommand(), a.accessEnforceCommand(), a.accessCallsCommand())
	return cmd
}

func (a *app) accessListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the grants",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return show(cmd.Context(), a, clients.ListAccess, &planev1.ListAccessRequest{}, func(w io.Writer, m *planev1.ListAccessResponse) {
				row(w, "NAME", "ROLE", "PRODUCES INTO", "CONSUMES", "BY", "UNTIL")
				for _, g := range m.GetGrants() {
					by := "certificate"
					if g.GetToken() {
						by = "token"
					}
					row(w, g.GetName(), roleWord(g.GetRole()), strings.Join(g.GetProduce(), " "), strings.Join(g.GetConsume(), " "), by, timestamp(g.GetExpiresAt()))
				}
				if !m.GetEnforced() {
					fmt.Fprintln(w, "not enforced: whoever has a certificate of the cluster's authority may do everything")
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
		Short: "Say what a name may do, in place of what was said before",
		Long: `Say what a name may do, in place of what was said before. The name is the one in a client's certificate (its common name).

--token makes a token instead, for clients without a certificate. It is printed this once, and only its hash is kept: put it into a file and use it with
--token-file, or send it as "Authorization: Bearer". Tokens are taken over TLS, and on this host's loopback.`,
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
				end, err := endOf(until, time.Now())
				if err != nil {
					return withCode(codeUsage, fmt.Errorf("--until: %w", err))
				}
				g.ExpiresAt = timestamppb.New(end)
			}
			return show(cmd.Context(), a, clients.GrantAccess, &planev1.GrantAccessRequest{Grant: g}, func(w io.Writer, m *planev1.GrantAccessResponse) {
				if token {
					fmt.Fprintln(w, m.GetToken())
					return
				}
				fmt.Fprintf(w, "%s: granted\n", args[0])
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&role, "role", "", "viewer, operator or admin; none for a client of topics alone")
	f.StringArrayVar(&produce, "produce", nil, "topic that it may write to, or the beginning of several with * behind it")
	f.StringArrayVar(&consume, "consume", nil, "topic that it may read, likewise")
	f.StringVar(&until, "until", "", "when it ends: a time such as 2027-03-31T12:00:00Z, or a duration from now; without, never")
	f.BoolVar(&token, "token", false, "make a token for it, and print that")
	return cmd
}

// endOf takes a time or a duration from now.
func endOf(s string, now time.Time) (time.Time, error) {
	if d, err := time.ParseDuration(s); err == nil {
		if d <= 0 {
			return now, fmt.Errorf("%s is over already", s)
		}
		return now.Add(d), nil
	}
	for _, layout := range []string{time.RFC3339, time.DateTime, time.DateOnly} {
		if t, err := time.ParseInLocation(layout, s, time.Local); err == nil {
			if t.Before(now) {
				return t, fmt.Errorf("%s is over already", s)
			}
			return t, nil
		}
	}
	return now, fmt.Errorf("%q is neither a time such as 2027-03-31T12:00:00Z nor a duration such as 2160h", s)
}

func (a *app) accessRevokeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "revoke NAME", SuggestFor: []string{"delete", "remove", "rm"},
		Short: "Take back what a name may do, at once",
		RunE: func(cmd *cobra.Command, args []string) error {
			return show(cmd.Context(), a, clients.RevokeAccess, &planev1.RevokeAccessRequest{Name: args[0]}, func(w io.Writer, _ *planev1.RevokeAccessResponse) {
				fmt.Fprintf(w, "%s: revoked\n", args[0])
			})
		},
	}
}

func (a *app) accessEnforceCommand() *cobra.Command {
	return &cobra.Command{
		Use: "enforce on|off", Short: "Say whether grants are needed",
		Long: `Say whether grants are needed. Before "on", the cluster uses TLS, who asks is an administrator, and all programs have their grants: see "access list".
"off" lets everybody with a certificate in again.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] != "on" && args[0] != "off" {
				return withCode(codeUsage, errors.New("say on or off"))
			}
			req := &planev1.EnforceAccessRequest{Enforced: args[0] == "on"}
			return withBlockers(show(cmd.Context(), a, clients.EnforceAccess, req, func(w io.Writer, _ *planev1.EnforceAccessResponse) {
				fmt.Fprintf(w, "grants are enforced: %s\n", args[0])
			}))
		},
	}
}

func (a *app) accessCallsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "calls", Short: "List all calls and routes, and what each needs",
		RunE: func(*cobra.Command, []string) error {
			w := tabwriter.NewWriter(a.stdout, 0, 0, 2, ' ', 0)
			row(w, "CALL", "NEEDS", "ROUTE")
			for _, m := range access.Methods() {
				row(w, string(m.Parent().Name())+"."+string(m.Name()), needWord(access.Need(m)), strings.Join(rest.Patterns(m), ", "))
			}
			return w.Flush()
		},
	}
}

func needWord(n planev1.Access) string {
	if n == planev1.Access_ACCESS_UNSPECIFIED {
		n = planev1.Access_ACCESS_ADMIN
	}
	return enumWord(n, "ACCESS_")
}
