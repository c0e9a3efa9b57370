package cli

import (
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/contexts"
)

// connectionFlags are the flags that select the cluster to call and the caller's identity.
var connectionFlags = []string{"context", "addr", "agent", "tls-ca", "tls-cert", "tls-key", "token-file"}

// hasConnectionFlags reports whether any of connectionFlags, or its environment variable, is set.
func hasConnectionFlags(cmd *cobra.Command) bool {
	return slices.ContainsFunc(connectionFlags, func(flag string) bool {
		return cmd.Flags().Changed(flag) || os.Getenv(variableOf(flag)) != ""
	})
}

// useHostCertificate lets root, with nothing else configured, call the cluster of this host as its daemons do.
func (a *app) useHostCertificate(cmd *cobra.Command) {
	if hasConnectionFlags(cmd) {
		return
	}
	if os.Geteuid() != 0 {
		_, err := os.Stat(plan.CertificateFile)
		a.needsSudo = err == nil
		return
	}
	if c := a.hostConnection(plan.Controller.ConfigFile(), plan.Agent.ConfigFile()); len(c.Addr) > 0 {
		a.setConnection(c)
		a.asHost = true
	}
}

// hostConnection returns the controllers and the credentials in the daemons' files. It skips a file without TLS, such
// as the package's default.
func (a *app) hostConnection(controllerFile, agentFile string) (c contexts.Context) {
	for _, file := range []string{controllerFile, agentFile} {
		if _, err := os.Stat(file); err != nil {
			continue
		}
		daemon, err := config.Load(config.Sources{File: file})
		if err != nil {
			cmdline.Fprintf(a.stderr, "warning: cannot take the cluster's address from %s: %v\n", file, err)
		}
		if err != nil || !daemon.TLS.Enabled() {
			continue
		}
		addresses := daemon.Agent.Controllers
		if file == controllerFile {
			addresses = []string{daemon.Controller.Advertise}
		}
		for _, address := range addresses {
			if address != "" && !slices.Contains(c.Addr, address) {
				c.Addr = append(c.Addr, address)
			}
		}
		if c.CA == "" { // a controller's certificate has more rights
			c.CA, c.Cert, c.Key = daemon.TLS.CA, daemon.TLS.Cert, daemon.TLS.Key
		}
	}
	return c
}
