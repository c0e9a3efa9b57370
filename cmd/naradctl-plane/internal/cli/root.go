package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/daemon"
	"github.com/naradctl/naradctl-plane/internal/buildinfo"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/contexts"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
)

// app holds the global flags, the output streams and the connection that all commands share. Commands use no global
// variables, so that tests can run commands in process. Each invocation creates one app, and flag parsing fills the app
// before the command runs.
type app struct {
	stdout, stderr io.Writer
	output         string
	addrs, agents  []string
	timeout        time.Duration
	timeoutSet     bool
	tls            config.TLS
	context        string
	tokenFile      string
	token          string
	toAgents       bool              // the command has the flag --agent
	joining        bool              // the caller is a joining controller, not an operator
	notices        []string          // warnings about a daemon's configuration
	creds          *mtls.Credentials // nil for plain HTTP
	client         *client.Client    // created by the first call
	saved          contexts.Context  // the selected context
	ssh            sshRoute
	asHost         bool // the command uses the host's certificate
	needsSudo      bool // it would, if it ran as root
}

// Execute runs the program and returns its exit code. Errors are printed once, here.
func Execute(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	a := &app{stdout: stdout, stderr: stderr}
	defer a.close()
	root := a.root()
	root.SetArgs(args)
	root.SetIn(stdin)
	err := root.ExecuteContext(ctx)
	if err != nil {
		message := cmdline.Sprintf("%s: %v%s", errorWord(err), err, a.suggestName(ctx, err))
		fmt.Fprintln(stderr, a.saved.WithLogins(message.String()))
	}
	return exitCode(err)
}

// errorWord returns the prefix of an error line, which distinguishes a refusal from a failure.
func errorWord(err error) string {
	if e, ok := errors.AsType[*exitError](err); ok && e.word != "" {
		return e.word
	}
	if exitCode(err) == codeRefused {
		return "refused"
	}
	return "error"
}

const rootLong = `naradctl-plane is a control plane for data that lives on one host's disk: the partitions of your own
store or of a built-in log, databases and other services. It rebalances the data when a host joins,
and drains a host that you decommission, without losing an acknowledged write.

Try a rebalance and a decommission on this host. Start a cluster of three nodes:

  naradctl-plane dev

Then, in another terminal:

  naradctl-plane topic create orders --partitions 6
  seq 100000 | naradctl-plane produce orders
  naradctl-plane agent --node-id node-4 --listen 127.0.0.1:7504 >node-4.log 2>&1 &
  naradctl-plane cluster moves --history   # shows the rebalance after about ten seconds
  naradctl-plane cluster decommission node-3 --wait --yes

To move your own store, see docs/own-store.md. To move a running database, see docs/postgresql.md
or docs/redis.md.

Exit codes: 0 success, 1 error, 2 usage, 3 refused by a safety check, 4 timeout,
5 not found, 6 no leader or temporarily unavailable.`

// close releases the command's connections.
func (a *app) close() {
	if a.client != nil {
		a.client.Close()
	}
	if a.ssh.tunnel != nil {
		a.ssh.tunnel.Close()
	}
}

// root returns the whole command tree.
func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:           "naradctl-plane",
		Short:         "Rebalance partitions and decommission hosts without losing a write",
		Long:          rootLong,
		SilenceUsage:  true,
		SilenceErrors: true,
		Version:       buildinfo.Version,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			return a.prepare(cmd)
		},
	}
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	root.SetFlagErrorFunc(flagError)
	root.SetHelpCommand(helpCommand())
	root.SetHelpFunc(warnOfUnknownCommand(root.HelpFunc()))
	root.CompletionOptions.HiddenDefaultCmd = true
	addGroup(root, "Manage nodes and partitions",
		a.clusterCommand(), a.topicCommand(), a.storeCommand(), a.routesCommand(), a.uiCommand())
	addGroup(root, "Run a cluster", a.devCommand(), a.setupCommand(), a.controllerCommand(), a.agentCommand())
	addGroup(root, "Use the built-in log", a.produceCommand(), a.consumeCommand(), a.groupCommand())
	addGroup(root, "Configure", a.configCommand(), a.contextCommand(), a.tlsCommand())
	root.AddCommand(a.versionCommand(), a.manCommand(), a.relayCommand(), a.gateCommand())
	normalizeFlags(root)
	usageErrors(root)
	a.complete(root)
	return root
}

// addGroup adds commands that the help lists under a title. Groups appear in the order in which they are added.
func addGroup(parent *cobra.Command, title string, commands ...*cobra.Command) {
	parent.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
	for _, c := range commands {
		c.GroupID = title
	}
	parent.AddCommand(commands...)
}

// clientFlags adds the flags of commands that call the daemons.
func (a *app) clientFlags(cmd *cobra.Command) {
	addrs := []string{"127.0.0.1:7400"}
	if env := os.Getenv("NARADPLANE_ADDR"); env != "" {
		addrs = strings.Split(env, ",")
	}
	f := cmd.PersistentFlags()
	f.StringSliceVar(&a.addrs, "addr", addrs,
		"host:port of controllers, comma-separated; each is tried (environment: NARADPLANE_ADDR)")
	f.DurationVar(&a.timeout, "timeout", 10*time.Second,
		"timeout of the whole command; commands that wait or follow have none by default")
	a.credentialsFlags(cmd)
	a.outputFlag(cmd)
}

// agentFlag adds --agent to a command that calls the agents.
func (a *app) agentFlag(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&a.agents, "agent", nil,
		"host:port of agents; by default they are discovered through the controllers")
}

func (a *app) outputFlag(cmd *cobra.Command) {
	cmd.PersistentFlags().StringVarP(&a.output, "output", "o", "table",
		"output format: table, wide, json or yaml; json is the API response")
}

// prepare checks the shared flags.
func (a *app) prepare(cmd *cobra.Command) error {
	if f := cmd.Flags().Lookup("timeout"); f != nil {
		a.timeoutSet = f.Changed
		if a.timeout <= 0 {
			return withCode(codeUsage, errors.New("--timeout must be positive"))
		}
	}
	if cmd.Flags().Lookup("output") != nil && !slices.Contains([]string{"table", "wide", "json", "yaml"}, a.output) {
		return withCode(codeUsage, fmt.Errorf("--output %q: must be table, wide, json or yaml", a.output))
	}
	a.toAgents = cmd.Flags().Lookup("agent") != nil
	if cmd.Flags().Lookup("context") != nil {
		return a.loadConnection(cmd)
	}
	return nil
}

// The exit codes. Scripts rely on them.
const (
	codeDone     = 0
	codeError    = 1
	codeUsage    = 2
	codeRefused  = 3
	codeTimeout  = 4
	codeNotFound = 5
	codeNoLeader = 6
)

// exitError is an error with an exit code.
type exitError struct {
	code int
	err  error
	word string // prefix of the error line; empty for the code's default
}

func (e *exitError) Error() string { return e.err.Error() }
func (e *exitError) Unwrap() error { return e.err }

// withCode gives err an exit code.
func withCode(code int, err error) error { return &exitError{code: code, err: err} }

// exitCode returns the exit code for err.
func exitCode(err error) int {
	if err == nil {
		return codeDone
	}
	if e, ok := errors.AsType[*exitError](err); ok {
		return e.code
	}
	if errors.As(err, new(daemon.PermanentError)) {
		return codeRefused
	}
	if errors.As(err, new(daemon.ConfigError)) {
		return codeUsage
	}
	switch cluster.ReasonOf(err) {
	case cluster.ReasonInvalid:
		return codeUsage
	case cluster.ReasonNotFound:
		return codeNotFound
	case cluster.ReasonNoLeader:
		return codeNoLeader
	case cluster.ReasonBlocked, cluster.ReasonGate, cluster.ReasonForeignStore, cluster.ReasonStaleIncarnation,
		cluster.ReasonForbidden:
		return codeRefused
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return codeTimeout
	}
	return codeError
}
