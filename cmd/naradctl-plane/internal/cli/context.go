package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/contexts"
)

func (a *app) contextCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "context", SuggestFor: []string{"ctx", "profile", "login"},
		Short: "Manage saved connection settings",
		Long: `A context saves the controllers' addresses and the paths of your credentials under a name.

Commands use the context named by --context, then NARADPLANE_CONTEXT, then "context use". The name
"none" selects no context. Flags and environment variables override the values of a context.

Without any of these, root on one of the cluster's hosts uses that host's certificate.`,
		Example: `  naradctl-plane context save prod --addr node-1:7400 --tls-ca ca.crt --token-file ci.token
  naradctl-plane context use prod
  naradctl-plane cluster status --context staging`,
	}
	list := &cobra.Command{
		Use: "list", SuggestFor: []string{"ls", "show", "current"},
		Short:   "List the saved contexts",
		Example: "  naradctl-plane context list -o yaml",
		RunE:    withContexts(func(s contexts.Store, _ []string) error { return a.listContexts(s) }),
	}
	a.outputFlag(list)
	cmd.AddCommand(a.contextSaveCommand(), list, &cobra.Command{
		Use: "use NAME", SuggestFor: []string{"select", "switch"},
		Short:             `Set the default context, or "none"`,
		ValidArgsFunction: completeContexts,
		RunE: withContexts(func(s contexts.Store, args []string) error {
			return a.useContext(s, args[0])
		}),
	}, &cobra.Command{
		Use: "delete NAME", SuggestFor: []string{"remove", "rm"},
		Short:             "Delete a context, keeping its credential files",
		ValidArgsFunction: completeContexts,
		RunE: withContexts(func(s contexts.Store, args []string) error {
			if err := s.Delete(args[0]); err != nil {
				return err
			}
			cmdline.Fprintf(a.stdout, "deleted context %s\n", args[0])
			return nil
		}),
	})
	return cmd
}

func withContexts(run func(contexts.Store, []string) error) func(*cobra.Command, []string) error {
	return func(_ *cobra.Command, args []string) error {
		store, err := contexts.Open()
		if err == nil {
			err = run(store, args)
		}
		if errors.Is(err, contexts.ErrNotFound) {
			return withCode(codeNotFound, err)
		}
		return err
	}
}

func completeContexts(*cobra.Command, []string, string) (names []string, _ cobra.ShellCompDirective) {
	if store, err := contexts.Open(); err == nil {
		names, _ = store.Names() // completion has no way to show an error
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

func (a *app) contextSaveCommand() *cobra.Command {
	var c contexts.Context
	var use bool
	cmd := &cobra.Command{
		Use: "save NAME", SuggestFor: []string{"add", "create", "set"},
		Short: "Create or update a context",
		Long: `Create a context, or update the given values of an existing one. An empty value clears a path.
The files are checked and their absolute paths are saved. The cluster is not contacted.

With --ssh, connections go through the first of those hosts that answers. That host needs naradctl-plane
and a route to the daemons. TLS still runs from this machine to each daemon. --ssh "" connects directly.`,
		Example: `  naradctl-plane context save prod --use --addr node-1:7400,node-2:7400,node-3:7400 \
      --tls-ca ca.crt --tls-cert alice.crt --tls-key alice.key
  naradctl-plane context save prod --ssh alice@node-1,alice@node-2`,
	}
	f := cmd.Flags()
	cmd.RunE = withContexts(func(s contexts.Store, args []string) error {
		saved, err := s.Load(args[0])
		if err != nil && !errors.Is(err, contexts.ErrNotFound) {
			return err
		}
		c = mergeContext(c, saved, f.Changed)
		if err := checkContext(&c); err != nil {
			return err
		}
		file, err := s.Save(args[0], c)
		if err != nil {
			return err
		}
		cmdline.Fprintf(a.stdout, "saved context %s in %s\n", args[0], file)
		if use {
			return a.useContext(s, args[0])
		}
		return nil
	})
	f.StringSliceVar(&c.Addr, "addr", nil, "controller addresses as host:port, comma-separated")
	f.StringVar(&c.CA, "tls-ca", "", "CA certificate file")
	f.StringVar(&c.Cert, "tls-cert", "", "client certificate file")
	f.StringVar(&c.Key, "tls-key", "", "client key file")
	f.StringVar(&c.TokenFile, "token-file", "", "token file, instead of a client certificate")
	f.StringSliceVar(&c.SSH, "ssh", nil, "SSH destinations to connect through, comma-separated")
	f.BoolVar(&use, "use", false, "also make it the default context")
	return cmd
}

// checkContext normalizes the addresses and loads the credentials as a command would.
func checkContext(c *contexts.Context) (err error) {
	if c.Addr, err = addresses("--addr", c.Addr, config.CheckController); err != nil {
		return err
	}
	if len(c.Addr) == 0 {
		return withCode(codeUsage, errors.New("--addr is required"))
	}
	if c.SSH, err = config.ParseList(c.SSH); err == nil {
		err = c.CheckSSH()
	}
	if err != nil {
		return withCode(codeUsage, fmt.Errorf("--ssh: %w", err))
	}
	trial := &app{}
	trial.setConnection(*c)
	return trial.dialCredentials()
}

func (a *app) useContext(s contexts.Store, name string) error {
	if err := s.Use(name); err != nil {
		return err
	}
	cmdline.Fprintf(a.stdout, "default context: %s\n", name)
	for _, flag := range []string{"context", "addr", "tls-ca", "tls-cert", "tls-key", "token-file"} {
		if os.Getenv(variableOf(flag)) != "" {
			cmdline.Fprintf(a.stderr, "warning: %s is set and takes precedence\n", variableOf(flag))
		}
	}
	return nil
}

func (a *app) listContexts(s contexts.Store) error {
	type entry struct {
		Name    string `json:"name"`
		Current bool   `json:"current"`
		contexts.Context
	}
	names, err := s.Names()
	if err != nil {
		return err
	}
	current, problems := s.Current()
	current = cmp.Or(os.Getenv(variableOf("context")), current)
	entries := []entry{}
	for _, name := range names {
		c, err := s.Load(name)
		problems = errors.Join(problems, err) // one broken file must not hide the others
		entries = append(entries, entry{name, name == current, c})
	}
	text, err := json.Marshal(map[string]any{"contexts": entries})
	if err != nil {
		return err
	}
	var message structpb.Struct
	if err := message.UnmarshalJSON(text); err != nil {
		return err
	}
	return errors.Join(problems, a.print(&message, func(w io.Writer) {
		row(w, "NAME", "CURRENT", "CONTROLLERS", "CREDENTIALS")
		for _, e := range entries {
			controllers := strings.Join(e.Addr, ",")
			if len(e.SSH) > 0 {
				controllers += " through " + strings.Join(e.SSH, ",")
			}
			row(w, e.Name, yes(e.Current), controllers, cmp.Or(e.TokenFile, e.Cert))
		}
	}))
}

// variableOf returns the environment variable of a connection flag.
func variableOf(flag string) string {
	return "NARADPLANE_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// mergeContext fills the values of c that were not given from saved. A given certificate also displaces a saved
// token, and the reverse, so that a command never runs under an identity other than the one requested.
func mergeContext(c, saved contexts.Context, given func(flag string) bool) contexts.Context {
	withCert, withToken := c.Cert != "", c.TokenFile != ""
	if !given("addr") {
		c.Addr = saved.Addr
	}
	if !given("tls-ca") {
		c.CA = saved.CA
	}
	if !given("tls-cert") && !withToken {
		c.Cert = saved.Cert
	}
	if !given("tls-key") && !withToken {
		c.Key = saved.Key
	}
	if !given("token-file") && !withCert {
		c.TokenFile = saved.TokenFile
	}
	if !given("ssh") {
		c.SSH = saved.SSH
	}
	c.Logins = saved.Logins
	return c
}

func (a *app) setConnection(c contexts.Context) {
	a.addrs, a.tokenFile = c.Addr, c.TokenFile
	a.tls = config.TLS{CA: c.CA, Cert: c.Cert, Key: c.Key}
}

// selectContext resolves a.context to a name or contexts.None, and loads it.
func (a *app) selectContext() (saved contexts.Context, err error) {
	store, err := contexts.Open()
	switch a.context = store.Resolve(a.context); {
	case a.context == contexts.None, a.context == "" && err != nil: // without a home directory there is no default
		a.context = contexts.None
		return saved, nil
	case a.context == "":
		a.context, err = store.Current()
	}
	if err != nil || a.context == contexts.None {
		return saved, err
	}
	return store.Load(a.context)
}

// loadConnection combines flags, environment and the selected context, and loads the credentials.
func (a *app) loadConnection(cmd *cobra.Command) error {
	if a.context == "" && cmd.Flags().Changed("context") {
		// An unset shell variable must not send a command to the default cluster.
		return withCode(codeUsage, errors.New(`--context is empty: give a name, or "none"`))
	}
	saved, err := a.selectContext()
	if err != nil {
		return withCode(codeUsage, err)
	}
	if a.context == contexts.None {
		a.useHostCertificate(cmd)
		return a.dialCredentials()
	}
	a.saved = saved
	flags := contexts.Context{Addr: a.addrs, CA: a.tls.CA, Cert: a.tls.Cert, Key: a.tls.Key, TokenFile: a.tokenFile}
	a.setConnection(mergeContext(flags, saved, func(flag string) bool {
		return cmd.Flags().Changed(flag) || os.Getenv(variableOf(flag)) != ""
	}))
	if cmd.Flags().Changed("context") && !cmd.Flags().Changed("addr") && os.Getenv(variableOf("addr")) != "" {
		cmdline.Fprintf(a.stderr, "warning: %s overrides the addresses of context %s\n", variableOf("addr"), a.context)
	}
	if err := a.dialCredentials(); err != nil {
		return fmt.Errorf("%w (using context %s)", err, a.context)
	}
	return nil
}
