package cli

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// keeperUnit is the proxy's unit. It runs as root only to read the host's credentials and to bind low ports.
const keeperUnit = `# Written by "naradctl-plane routes --keep-address", whose --remove deletes it.
[Unit]
Description=naradctl-plane proxy for the old addresses of %[1]s
After=network.target naradctl-plane-agent.service
ConditionFileIsExecutable=%[2]s
StartLimitIntervalSec=0

[Service]
ExecStart=%[3]s
X-AllowFrom=%[6]s
%[4]sRestart=always
RestartSec=1s
User=root
RuntimeDirectory=%[5]s
RuntimeDirectoryPreserve=restart
StateDirectory=%[5]s
CapabilityBoundingSet=CAP_NET_BIND_SERVICE CAP_DAC_OVERRIDE
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=read-only
PrivateDevices=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX

[Install]
WantedBy=multi-user.target
`

// The origins of the admitted networks.
const (
	allowFromFlag    = "flag"
	allowFromService = "service"
)

// keeperConfig is the configuration of a proxy. The proxy's systemd unit holds the only copy, so a single rename
// updates the configuration atomically.
type keeperConfig struct {
	node      string
	addresses []string
	// allowFrom is the origin of allow. It is empty in a unit of 0.7, which admits all clients.
	allow     listen.Networks
	allowFrom string
	// flags holds the values of the other flags, and environment those of variables, by name.
	flags, environment map[string]string
}

func newKeeperConfig() keeperConfig {
	return keeperConfig{allow: listen.All(), flags: map[string]string{}, environment: map[string]string{}}
}

// applyFlags copies the command's connection settings and proxy limits, from flags or the environment, into c. The unit
// then reaches the cluster in the same way as the command.
func (c *keeperConfig) applyFlags(cmd *cobra.Command, addrs []string) (err error) {
	for _, name := range slices.Concat(connectionFlags, []string{"hold-timeout", "max-connections"}) {
		value := os.Getenv(variableOf(name))
		if flag := cmd.Flags().Lookup(name); flag != nil && flag.Changed {
			value = flag.Value.String()
		} else if flag == nil || value == "" {
			continue
		}
		if name == "addr" {
			value = strings.Join(addrs, ",")
		} else if isFile := strings.HasPrefix(name, "tls-") || name == "token-file"; isFile && value != "" {
			if value, err = filepath.Abs(value); err != nil {
				return err
			}
		}
		c.flags[name] = value
	}
	for _, name := range []string{agentDirVariable, "XDG_CONFIG_HOME"} {
		if value := os.Getenv(name); value != "" {
			c.environment[name] = value
		}
	}
	return nil
}

const agentDirVariable = "NARADPLANE_AGENT_DATA_DIR"

// unitText returns the unit that runs program as the proxy.
func (k keptAddress) unitText(program string, c keeperConfig) string {
	args := []string{program, "routes", "--kept-by", c.node}
	for _, address := range c.addresses {
		args = append(args, "--listen", address+"="+address[strings.LastIndexByte(address, ':')+1:])
	}
	if !c.allow.Covers(listen.All()) { // without the flag, the unit also runs after a downgrade
		args = append(args, "--allow="+strings.Join(c.allow.List(), ","))
	}
	for _, name := range slices.Sorted(maps.Keys(c.flags)) {
		args = append(args, "--"+name+"="+c.flags[name])
	}
	args = append(args, "--", k.partition())
	for i, arg := range args {
		args[i] = hostcmd.UnitWord(strings.ReplaceAll(arg, "$", "$$"))
	}
	environment := ""
	for _, name := range slices.Sorted(maps.Keys(c.environment)) {
		environment += "Environment=" + hostcmd.UnitWord(name+"="+c.environment[name]) + "\n"
	}
	return fmt.Sprintf(keeperUnit, k.partition(), strings.ReplaceAll(program, "%", "%%"), strings.Join(args, " "),
		environment, kept.Name(k.topic, k.index), c.allowFrom)
}

// parseKeeperUnit is the inverse of unitText.
func parseKeeperUnit(text string) (c keeperConfig, err error) {
	c = newKeeperConfig()
	for line := range strings.SplitSeq(text, "\n") {
		switch key, value, _ := strings.Cut(line, "="); key {
		case "X-AllowFrom":
			c.allowFrom = value
		case "Environment":
			for _, word := range unitWords(value) {
				name, value, _ := strings.Cut(word, "=")
				c.environment[name] = value
			}
		case "ExecStart":
			err = c.parseArguments(unitWords(strings.ReplaceAll(value, "$$", "$")))
		}
	}
	if err == nil && (c.node == "" || len(c.addresses) == 0) {
		err = errors.New("its ExecStart names no node or no address")
	}
	return c, err
}

func (c *keeperConfig) parseArguments(args []string) (err error) {
	var networks []string
	for i := 2; i < len(args) && args[i] != "--"; i++ { // the program and "routes" come first
		flag, isFlag := strings.CutPrefix(args[i], "--")
		name, value, joined := strings.Cut(flag, "=")
		if !isFlag || !joined && (i+1 == len(args) || strings.HasPrefix(args[i+1], "--")) {
			return fmt.Errorf("its ExecStart has the unexpected argument %q", args[i])
		}
		if !joined {
			i++
			value = args[i]
		}
		switch name {
		case "kept-by":
			c.node = value
		case "listen":
			address, _, _ := strings.Cut(value, "=")
			c.addresses = append(c.addresses, address)
		case "allow":
			networks = append(networks, strings.Split(value, ",")...)
		default:
			c.flags[name] = value
		}
	}
	if networks != nil {
		c.allow, err = listen.ParseNetworks(networks)
	}
	return err
}

// unitWords splits a line of words from hostcmd.UnitWord, and removes their quoting.
func unitWords(line string) (words []string) {
	unescaper := strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\n`, "\n", `\r`, "\r", "%%", "%")
	for _, match := range regexp.MustCompile(`"((?:[^"\\]|\\.)*)"|(\S+)`).FindAllStringSubmatch(line, -1) {
		words = append(words, unescaper.Replace(match[1]+match[2]))
	}
	return words
}
