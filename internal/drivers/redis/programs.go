package redis

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"

	redigo "github.com/gomodule/redigo/redis"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

var versionOutput = regexp.MustCompile(`^(?:(\w+) s|S)erver v=([0-9.]+)`)

// findBinary returns the first server whose series fits, and that series. A configured directory is the only place
// searched; otherwise the directory in which the server last ran comes before PATH. want names the series in the error.
func findBinary(
	ctx context.Context, account dbhost.Account, configured, last, want string, fits func(series string) bool,
) (string, string, error) {
	dirs := []string{last, ""}
	if configured != "" {
		dirs = []string{configured}
	}
	found := "none"
	for _, dir := range dirs {
		for _, name := range Program.Names {
			path, err := exec.LookPath(filepath.Join(dir, name))
			if err != nil {
				continue
			}
			output, err := account.Run(ctx, path, "--version")
			if err != nil {
				return "", "", err
			}
			if match := versionOutput.FindStringSubmatch(output); match != nil {
				// Valkey 7.2 does not print its name.
				if found = series(cmp.Or(match[1], "valkey"), match[2]); fits(found) {
					return path, found, nil
				}
			}
		}
	}
	return "", "", fmt.Errorf("%s is not installed (found %s): install it, or add ?bin=/DIRECTORY to the store in "+
		"agent.stores", cmp.Or(want, "redis-server"), found)
}

// sameBinary returns a server of the recorded series. A move never changes the series.
func (s *server) sameBinary(ctx context.Context) (string, error) {
	binary, _, err := findBinary(ctx, s.account, s.host.Bin, s.Bin, s.Version, func(found string) bool {
		return s.Version == "" || found == s.Version
	})
	return binary, err
}

// currentBinary is like sameBinary, but falls back to a later release series if a package upgrade has removed the
// recorded series. upgraded reports that fallback.
func (s *server) currentBinary(ctx context.Context) (binary string, upgraded bool, err error) {
	if binary, err = s.sameBinary(ctx); err == nil {
		return binary, false, nil
	}
	binary, _, err = findBinary(ctx, s.account, s.host.Bin, s.Bin, s.Version+" or later", func(found string) bool {
		return succeeds(found, s.Version)
	})
	return binary, true, err
}

// succeeds reports whether a series reads the files of an earlier one. Valkey was forked from Redis 7.2.
func succeeds(later, earlier string) bool {
	parse := func(series string) (product string, version []int) {
		version = make([]int, 2)
		_, _ = fmt.Sscanf(series, "%s %d.%d", &product, &version[0], &version[1]) // the rest stays zero
		return product, version
	}
	laterProduct, laterVersion := parse(later)
	product, version := parse(earlier)
	if product == "redis" && laterProduct == "valkey" {
		return slices.Compare(version, []int{7, 2}) <= 0
	}
	return product == laterProduct && slices.Compare(laterVersion, version) > 0
}

// dropRetiredSettings forgets the recorded settings that a newer server does not know, and would refuse to start with.
func (s *server) dropRetiredSettings(ctx context.Context, binary string) error {
	empty := func(scratch string) (state, settings, error) {
		return state{Dir: scratch, Directives: s.Directives}, settings{"save": ""}, nil
	}
	return s.runPrivately(ctx, binary, empty, []credentials{{}}, func(ctx context.Context, c *client) error {
		names := []any{"get"}
		for name := range s.Settings {
			names = append(names, name) // a pattern would omit aliases and hidden settings
		}
		known, err := redigo.StringMap(c.do(ctx, "config", names...))
		if err == nil {
			maps.DeleteFunc(s.Settings, func(name, _ string) bool { _, ok := known[name]; return !ok })
		}
		return err
	})
}

// runPrivately runs a server without a port for the duration of use. It ends with the agent, so a later call cannot
// mistake it for the partition's server. configure may use a scratch directory, which is deleted afterwards.
func (s *server) runPrivately(
	ctx context.Context, binary string, configure func(scratch string) (state, settings, error),
	logins []credentials, use func(context.Context, *client) error,
) error {
	scratch, err := s.account.MakeRunDir(rand.Text())
	if err != nil {
		return err
	}
	defer dbhost.RemoveRunDir(scratch)
	private, values, err := configure(scratch)
	if err != nil {
		return err
	}
	socket := dbhost.Endpoint{Network: "unix", Address: filepath.Join(scratch, "redis.sock")}
	config := filepath.Join(scratch, configFile)
	values = values.with(settings{"port": "0", "unixsocket": socket.Address, "logfile": ""})
	if err := s.account.WriteFile(config, private.render(values)); err != nil {
		return err
	}
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	exit := make(chan error, 1)
	go func() {
		_, err := s.account.Run(running, binary, config)
		exit <- err
		cancel()
	}()
	var c *client
	err = dbhost.Poll(running, "a private server", func() (bool, error) {
		var err error
		if c, err = dial(running, s.account, socket, logins); errors.Is(err, errDenied) {
			return false, fmt.Errorf("%w: %s", err, s.host.LoginRemedy(s.partition.Name))
		}
		return err == nil, nil
	})
	if err == nil {
		err = use(running, c)
		c.close()
	}
	cancel()
	// If the server has exited on its own, its output explains the error.
	if cause := <-exit; err != nil && cause != nil && !errors.Is(cause, running.Err()) {
		return cause
	}
	return err
}
