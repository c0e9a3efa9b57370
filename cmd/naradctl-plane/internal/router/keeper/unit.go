package keeper

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// unitTemplate is the proxy's unit. It runs as root only to read the host's credentials and to bind low ports.
const unitTemplate = `# Written by "naradctl-plane routes --keep-address", whose --remove deletes it.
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
	AllowFromFlag    = "flag"
	AllowFromService = "service"
)

// Config is the configuration of a proxy. The proxy's systemd unit holds the only copy, so a single rename
// updates the configuration atomically.
type Config struct {
	Node      string
	Addresses []string
	// AllowFrom is the origin of Allow. It is empty in a unit of 0.7, which admits all clients.
	Allow     listen.Networks
	AllowFrom string
	// Flags holds the values of the other flags, and Environment those of variables, by name.
	Flags, Environment map[string]string
}

// NewConfig returns a configuration that admits all clients.
func NewConfig() Config {
	return Config{Allow: listen.All(), Flags: map[string]string{}, Environment: map[string]string{}}
}

// UnitText returns the unit that runs program as the proxy.
func (p Proxy) UnitText(program string, c Config) string {
	args := []string{program, "routes", "--kept-by", c.Node}
	for _, address := range c.Addresses {
		args = append(args, "--listen", address+"="+address[strings.LastIndexByte(address, ':')+1:])
	}
	if !c.Allow.Covers(listen.All()) { // without the flag, the unit also runs after a downgrade
		args = append(args, "--allow="+strings.Join(c.Allow.List(), ","))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Flags)) {
		args = append(args, "--"+name+"="+c.Flags[name])
	}
	args = append(args, "--", p.Partition())
	for i, arg := range args {
		args[i] = hostcmd.UnitWord(strings.ReplaceAll(arg, "$", "$$"))
	}
	environment := ""
	for _, name := range slices.Sorted(maps.Keys(c.Environment)) {
		environment += "Environment=" + hostcmd.UnitWord(name+"="+c.Environment[name]) + "\n"
	}
	return fmt.Sprintf(unitTemplate, p.Partition(), strings.ReplaceAll(program, "%", "%%"), strings.Join(args, " "),
		environment, kept.Name(p.Topic, p.Index), c.AllowFrom)
}

// ParseUnit is the inverse of UnitText.
func ParseUnit(text string) (c Config, err error) {
	c = NewConfig()
	for line := range strings.SplitSeq(text, "\n") {
		switch key, value, _ := strings.Cut(line, "="); key {
		case "X-AllowFrom":
			c.AllowFrom = value
		case "Environment":
			for _, word := range unitWords(value) {
				name, value, _ := strings.Cut(word, "=")
				c.Environment[name] = value
			}
		case "ExecStart":
			err = c.parseArguments(unitWords(strings.ReplaceAll(value, "$$", "$")))
		}
	}
	if err == nil && (c.Node == "" || len(c.Addresses) == 0) {
		err = errors.New("its ExecStart names no node or no address")
	}
	return c, err
}

func (c *Config) parseArguments(args []string) (err error) {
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
			c.Node = value
		case "listen":
			address, _, _ := strings.Cut(value, "=")
			c.Addresses = append(c.Addresses, address)
		case "allow":
			networks = append(networks, strings.Split(value, ",")...)
		default:
			c.Flags[name] = value
		}
	}
	if networks != nil {
		c.Allow, err = listen.ParseNetworks(networks)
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
