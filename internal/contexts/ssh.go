package contexts

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/rpc/tunnel"
)

// Login is how the user logs in to a host.
type Login struct {
	// SSH is the destination, and Sudo means that its user is not root.
	SSH  string `yaml:"ssh" json:"ssh"`
	Sudo bool   `yaml:"sudo,omitempty" json:"sudo"`
}

// CheckSSH validates the context's SSH destinations.
func (c Context) CheckSSH() (err error) {
	for _, gateway := range c.SSH {
		err = errors.Join(err, tunnel.CheckDestination(gateway))
	}
	for _, login := range c.Logins {
		err = errors.Join(err, tunnel.CheckDestination(login.SSH))
	}
	return err
}

// sshCommand matches ssh, its host and the remote program.
var sshCommand = regexp.MustCompile(`(^|[\s("])ssh ([\w:][\w.:-]*) (['"]?)([\w-]+)`)

// needsRoot lists the programs that the controllers' remedies run without sudo.
var needsRoot = []string{"systemctl", "journalctl", "kill", "umount", "du"}

// WithLogins adapts the ssh commands in a text to the user's logins. The cluster knows a host only by its advertised
// address, which ssh on this machine may not reach, and assumes root.
func (c Context) WithLogins(text string) string {
	return sshCommand.ReplaceAllStringFunc(text, func(command string) string {
		m := sshCommand.FindStringSubmatch(command)
		before, host, quote, program := m[1], m[2], m[3], m[4]
		login, known := c.Logins[host]
		if !known {
			return command
		}
		if login.Sudo && slices.Contains(needsRoot, program) {
			program = "sudo " + program
		}
		return before + "ssh " + login.SSH + " " + quote + program
	})
}

func gatewayFile(contextFile string) string {
	return strings.TrimSuffix(contextFile, extension) + ".gateway"
}

// Gateways returns a context's SSH destinations, beginning with the one that last answered.
func (s Store) Gateways(name string, c Context) []string {
	path, err := s.path(name)
	if err != nil {
		return c.SSH
	}
	last, _ := os.ReadFile(gatewayFile(path)) // it only saves time
	i := max(slices.Index(c.SSH, string(last)), 0)
	return slices.Concat(c.SSH[i:], c.SSH[:i])
}

// PreferGateway records the gateway that answered, for later commands to try first. A failed host then delays only a
// single command.
func (s Store) PreferGateway(name, gateway string) {
	if path, err := s.path(name); err == nil {
		_ = s.write(gatewayFile(path), []byte(gateway)) // it only saves time
	}
}
