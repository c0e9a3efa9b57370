package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// credentials authenticate to a server. The zero value is the default user without a password.
type credentials struct{ Login, Password string }

// client is an authenticated connection to a server.
type client struct {
	*goredis.Client
	endpoint dbhost.Endpoint
	login    credentials
	pid      int // as the server reports it
	release  func() bool
}

var errDenied = errors.New("the driver cannot log in to Redis as a user with +@all")

// dial connects with the first credentials that the server accepts.
func dial(ctx context.Context, account dbhost.Account, at dbhost.Endpoint, logins []credentials) (*client, error) {
	for _, login := range logins {
		c := &client{endpoint: at, login: login, Client: goredis.NewClient(&goredis.Options{
			Network: at.Network, Addr: at.Address, Username: login.Login, Password: login.Password,
			Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
				return account.Dial(ctx, network, address)
			},
			Protocol: 2, DisableIdentity: true, PoolSize: 1, MaxRetries: -1, DialerRetries: 1,
			ReadTimeout: -1, WriteTimeout: -1, ContextTimeoutEnabled: true,
		})}
		// The library applies deadlines but not cancellation to a command in flight.
		c.release = context.AfterFunc(ctx, func() { _ = c.Client.Close() })
		info, err := c.info(ctx)
		if err == nil {
			c.pid = int(info.number("process_id"))
			return c, nil
		}
		c.close()
		if !goredis.IsAuthError(err) && !goredis.IsPermissionError(err) && !strings.Contains(err.Error(), "AUTH") {
			return nil, fmt.Errorf("connect to Redis at %s: %w", at.Address, err)
		}
	}
	return nil, errDenied
}

func (c *client) close() {
	if c != nil && c.release() {
		_ = c.Client.Close()
	}
}

// info returns the fields of INFO.
func (c *client) info(ctx context.Context) (settings, error) {
	text, err := c.Info(ctx).Result()
	fields := settings{}
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			fields[name] = value
		}
	}
	return fields, err
}

// await polls INFO until a condition holds, and returns the last result.
func (c *client) await(ctx context.Context, what string, done func(settings) (bool, error)) (info settings, err error) {
	err = dbhost.Poll(ctx, what, func() (bool, error) {
		if info, err = c.info(ctx); err != nil {
			return false, err
		}
		return done(info)
	})
	return info, err
}

// set changes settings atomically.
func (c *client) set(ctx context.Context, values settings) error {
	if len(values) == 0 {
		return nil
	}
	args := []any{"config", "set"}
	for name, value := range values {
		args = append(args, name, value)
	}
	return c.Do(ctx, args...).Err()
}

// aofComplete reports whether the append-only file is known to hold the whole data set.
func aofComplete(info settings) bool {
	return info["aof_enabled"] == "1" && info["aof_rewrite_in_progress"] == "0" &&
		info["aof_rewrite_scheduled"] == "0" && aofError(info) == nil
}

func aofError(info settings) error {
	if info["aof_last_write_status"] != "ok" || info["aof_last_bgrewrite_status"] != "ok" {
		return errors.New("the append-only file cannot be written: check free disk space, memory and Redis's log")
	}
	return nil
}

// series shortens a version such as 7.0.15 to "redis 7.0". File formats change between series.
func series(product, version string) string {
	parts := strings.Split(version, ".")
	return strings.ToLower(product) + " " + strings.Join(parts[:min(2, len(parts))], ".")
}

func versionOf(info settings) string {
	return series(cmp.Or(info["server_name"], "redis"), cmp.Or(info["valkey_version"], info["redis_version"]))
}

// modules returns the directives that load the server's modules, except those that are built in.
func (c *client) modules(ctx context.Context) ([]string, error) {
	modules, err := c.Do(ctx, "module", "list").Slice()
	if goredis.HasErrorPrefix(err, "unknown command") {
		return nil, nil // disabled by rename-command
	}
	var out []string
	for _, module := range modules {
		fields, _ := module.([]any)
		var words []string
		for i := 0; i+1 < len(fields); i += 2 {
			if fields[i] == "path" {
				words = append(words, fmt.Sprint(fields[i+1]))
			}
			if args, ok := fields[i+1].([]any); ok && fields[i] == "args" {
				for _, arg := range args {
					words = append(words, fmt.Sprint(arg))
				}
			}
		}
		if len(words) > 0 && strings.Contains(words[0], "/") {
			out = append(out, directive("loadmodule", words...))
		}
	}
	slices.Sort(out)
	return out, err
}

// renamedCommands collects the rename-command lines of a configuration file and of the files that it includes.
func renamedCommands(account dbhost.Account, path string, depth int) ([]string, error) {
	const maxDepth = 10
	if depth > maxDepth {
		return nil, fmt.Errorf("%s: includes are nested more than %d deep", path, maxDepth)
	}
	text, err := account.ReadFile(path)
	if dbhost.Absent(err) {
		return nil, nil
	}
	var out []string
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		switch strings.ToLower(words[0]) {
		case "rename-command":
			out = append(out, strings.TrimSpace(line))
		case "include":
			pattern := strings.Trim(strings.Join(words[1:], " "), `"'`)
			if !filepath.IsAbs(pattern) {
				pattern = filepath.Join(filepath.Dir(path), pattern)
			}
			files, _ := filepath.Glob(pattern) // a malformed pattern matches nothing
			for _, file := range files {
				lines, err := renamedCommands(account, file, depth+1)
				if err != nil {
					return nil, err
				}
				out = append(out, lines...)
			}
		}
	}
	return out, err
}
