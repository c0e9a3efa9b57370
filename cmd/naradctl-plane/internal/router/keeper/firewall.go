package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/textfile"
)

// firewallTimeout bounds one listing of the firewall, which may wait for a lock.
const firewallTimeout = 10 * time.Second

// firewallPrograms returns the programs that list this host's firewall rules. Docker may use the legacy tables even
// where nftables is the default. A legacy program is included only if its filter table exists, because listing the
// rules would create the table.
func firewallPrograms() []string {
	programs := []string{"iptables"}
	if _, err := os.Stat("/proc/net/if_inet6"); err == nil {
		programs = append(programs, "ip6tables")
	}
	for _, family := range []string{"ip", "ip6"} {
		tables, _ := textfile.Read("/proc/net/" + family + "_tables_names") // it is missing without the module
		if strings.Contains(string(tables), "filter") {
			programs = append(programs, family+"tables-legacy")
		}
	}
	return programs
}

// listFirewall returns the rules of the filter table.
func listFirewall(ctx context.Context, program string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, firewallTimeout)
	defer cancel()
	if _, err := exec.LookPath(program); err != nil {
		program = "/usr/sbin/" + program // su and cron leave that directory out of PATH
	}
	cmd := exec.CommandContext(ctx, program, "-w", "-S")
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	return string(out), err
}

// DockerUserRule returns the first custom rule in the chain DOCKER-USER, without evaluating the rule. An error means
// that no rule was found, but the search may have been incomplete.
func DockerUserRule(ctx context.Context) (rule string, unread error) {
	return dockerUserRule(ctx, firewallPrograms(), listFirewall)
}

func dockerUserRule(
	ctx context.Context, programs []string, list func(context.Context, string) (string, error),
) (rule string, unread error) {
	exists := false
	for _, program := range programs {
		out, err := list(ctx, program)
		if err != nil && unread == nil {
			unread = fmt.Errorf("%s -S: %w", program, err)
		}
		lines := strings.Split(out, "\n")
		exists = exists || slices.Contains(lines, "-N DOCKER-USER")
		for _, line := range lines {
			if strings.HasPrefix(line, "-A DOCKER-USER ") && line != "-A DOCKER-USER -j RETURN" {
				return line, nil
			}
		}
	}
	if !exists && unread == nil {
		unread = errors.New("iptables shows no such chain")
	}
	return "", unread
}
