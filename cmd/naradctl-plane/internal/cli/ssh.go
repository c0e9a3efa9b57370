package cli

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"

	"connectrpc.com/connect/v2"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/contexts"
	"github.com/naradctl/naradctl-plane/internal/rpc/tunnel"
)

// sshRoute is a command's way to the daemons, if its context goes through ssh.
type sshRoute struct {
	once   sync.Once
	tunnel *tunnel.Tunnel
	err    error
}

func (a *app) relayCommand() *cobra.Command {
	return &cobra.Command{
		Use: tunnel.Command, Hidden: true,
		Short: "Relay the connections of a context that goes through ssh",
		RunE:  func(cmd *cobra.Command, _ []string) error { return tunnel.Relay(cmd.InOrStdin(), a.stdout) },
	}
}

// openTunnel logs in once, if the context goes through ssh. Callers do so before they start a timeout, because ssh may
// prompt. Only an explicit --timeout bounds the login.
func (a *app) openTunnel(ctx context.Context) error {
	if len(a.saved.SSH) == 0 {
		return nil
	}
	a.ssh.once.Do(func() {
		if a.timeoutSet {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, a.timeout)
			defer cancel()
		}
		store, _ := contexts.Open() // the context was loaded from it
		gateways := store.Gateways(a.context, a.saved)
		a.ssh.tunnel = tunnel.New(gateways)
		switch gateway, err := a.ssh.tunnel.Open(ctx); {
		case err != nil:
			a.ssh.err = fmt.Errorf("context %s goes through ssh, and no host answers: %w (to check a host: ssh %s %s)",
				a.context, err, gateways[0], cmdline.Version)
		case gateway != gateways[0]:
			store.PreferGateway(a.context, gateway)
		}
	})
	return a.ssh.err
}

// dialer returns the tunnel's dial function, or nil for direct connections.
func (a *app) dialer() func(context.Context, string, string) (net.Conn, error) {
	if a.ssh.tunnel == nil {
		return nil
	}
	return a.ssh.tunnel.DialContext
}

// clientOptions returns what all clients of a command have in common.
func (a *app) clientOptions() (client.Options, error) {
	err := a.openTunnel(context.Background())
	o := client.Options{TLS: a.creds.Client(), User: userName(), Token: a.token, DialContext: a.dialer()}
	if len(a.saved.Logins) > 0 {
		o.Interceptors = append(o.Interceptors, withLogins(a.saved))
	}
	return o, err
}

// withLogins returns an interceptor that puts the context's ssh logins into the commands that controllers suggest.
// Rewriting the responses covers every output format and the console.
func withLogins(c contexts.Context) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			stream, err := next(ctx, spec)
			if err != nil || spec.StreamType != connect.StreamTypeUnary ||
				!strings.HasPrefix(spec.Procedure, "/naradplane.") {
				return stream, err
			}
			return loginStream{stream, c}, nil
		}
	}
}

type loginStream struct {
	connect.ClientStream
	context contexts.Context
}

func (s loginStream) Receive(msg any) error {
	err := s.ClientStream.Receive(msg)
	if m, ok := msg.(proto.Message); ok && err == nil {
		rewriteCommands(m.ProtoReflect(), s.context.WithLogins)
	}
	return err
}

// rewriteCommands applies a function to the fields of a message that hold a command.
func rewriteCommands(m protoreflect.Message, rewrite func(string) string) {
	for f, v := range m.Range {
		switch {
		case f.IsMap():
		case f.Message() != nil && f.IsList():
			for i := range v.List().Len() {
				rewriteCommands(v.List().Get(i).Message(), rewrite)
			}
		case f.Message() != nil:
			rewriteCommands(v.Message(), rewrite)
		case f.Kind() == protoreflect.StringKind && !f.IsList() && strings.HasSuffix(string(f.Name()), "command"):
			m.Set(f, protoreflect.ValueOfString(rewrite(v.String())))
		}
	}
}
