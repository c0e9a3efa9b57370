package redis

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	redigo "github.com/gomodule/redigo/redis"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// credentials authenticate to a server. The zero value is the default user without a password.
type credentials struct{ Login, Password string }

// client is an authenticated connection to a server. It never reconnects, because another server could answer.
type client struct {
	conn     redigo.Conn
	endpoint dbhost.Endpoint
	login    credentials
	pid      int // as the server reports it
}

var errDenied = errors.New("the driver cannot log in to Redis as a user with +@all")

// dial connects with the first credentials that the server accepts.
func dial(ctx context.Context, account dbhost.Account, at dbhost.Endpoint, logins []credentials) (*client, error) {
	for _, login := range logins {
		c, err := logIn(ctx, account.Dial, at, login)
		if err == nil {
			var info settings
			if info, err = c.info(ctx); err == nil {
				c.pid = int(info.number("process_id"))
				return c, nil
			}
			c.close()
		}
		if !refused(err, "NOAUTH", "WRONGPASS", "NOPERM", "ERR AUTH") {
			return nil, fmt.Errorf("connect to Redis at %s: %w", at.Address, err)
		}
	}
	return nil, errDenied
}

func logIn(
	ctx context.Context, dial func(ctx context.Context, network, address string) (net.Conn, error),
	at dbhost.Endpoint, login credentials,
) (*client, error) {
	conn, err := redigo.DialContext(ctx, at.Network, at.Address, redigo.DialContextFunc(dial),
		redigo.DialUsername(login.Login), redigo.DialPassword(login.Password))
	if err != nil {
		return nil, err
	}
	return &client{conn: conn, endpoint: at, login: login}, nil
}

// refused reports whether err is an error reply that begins with one of the prefixes.
func refused(err error, prefixes ...string) bool {
	var reply redigo.Error
	return errors.As(err, &reply) &&
		slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(string(reply), prefix) })
}

func (c *client) close() {
	if c != nil {
		_ = c.conn.Close()
	}
}

// do sends a command and returns its reply. If ctx ends first, the connection is closed.
func (c *client) do(ctx context.Context, name string, args ...any) (any, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, c.close)()
	reply, err := c.conn.Do(name, args...)
	if err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	return reply, nil
}

// run is do for a command whose reply does not matter.
func (c *client) run(ctx context.Context, name string, args ...any) error {
	_, err := c.do(ctx, name, args...)
	return err
}

// text is do for a command that returns a string.
func (c *client) text(ctx context.Context, name string, args ...any) (string, error) {
	return redigo.String(c.do(ctx, name, args...))
}

// get returns the settings that match a pattern.
func (c *client) get(ctx context.Context, pattern string) (settings, error) {
	return redigo.StringMap(c.do(ctx, "config", "get", pattern))
}

// users returns the lines of ACL LIST.
func (c *client) users(ctx context.Context) ([]string, error) {
	return redigo.Strings(c.do(ctx, "acl", "list"))
}

// info returns the fields of INFO.
func (c *client) info(ctx context.Context) (settings, error) {
	text, err := c.text(ctx, "info")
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

// awaitLoaded waits until the server has loaded its data.
func (c *client) awaitLoaded(ctx context.Context) error {
	_, err := c.infoOnceLoaded(ctx)
	return err
}

func (c *client) infoOnceLoaded(ctx context.Context) (settings, error) {
	return c.await(ctx, "Redis to load its data", func(info settings) (bool, error) {
		return info["loading"] == "0", nil
	})
}

// command is a command's name followed by its arguments. An empty one is not sent.
type command []any

// pipeline sends commands in one write. The server executes all of them, even if one fails.
func (c *client) pipeline(ctx context.Context, commands ...command) error {
	for _, cmd := range commands {
		if len(cmd) == 0 {
			continue
		}
		if err := c.conn.Send(fmt.Sprint(cmd[0]), cmd[1:]...); err != nil {
			return err
		}
	}
	reply, err := c.do(ctx, "") // flushes, and reads the pending replies
	replies, _ := reply.([]any)
	for _, reply := range replies {
		if refusal, ok := reply.(redigo.Error); ok {
			return refusal
		}
	}
	return err
}

// stream opens another connection to the server, runs the setup commands on it, and hands it over for raw use.
func (c *client) stream(ctx context.Context, account dbhost.Account, setup ...command) (raw net.Conn, err error) {
	capture := func(ctx context.Context, network, address string) (net.Conn, error) {
		raw, err = account.Dial(ctx, network, address)
		return raw, err
	}
	other, err := logIn(ctx, capture, c.endpoint, c.login)
	if err != nil {
		return nil, err
	}
	if err := other.pipeline(ctx, setup...); err != nil {
		other.close()
		return nil, err
	}
	return raw, nil
}

// configSet returns the command that changes settings atomically.
func configSet(values settings) command {
	if len(values) == 0 {
		return nil
	}
	cmd := command{"config", "set"}
	for name, value := range values {
		cmd = append(cmd, name, value)
	}
	return cmd
}

func (c *client) set(ctx context.Context, values settings) error {
	return c.pipeline(ctx, configSet(values))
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
	modules, err := redigo.Values(c.do(ctx, "module", "list"))
	if refused(err, "ERR unknown command") {
		return nil, nil // disabled by rename-command
	}
	var out []string
	for _, module := range modules {
		fields := fieldsOf(module)
		args, _ := redigo.Strings(fields["args"], nil) // anything else is no argument
		if path, _ := fields["path"].([]byte); bytes.ContainsRune(path, '/') {
			out = append(out, directive("loadmodule", append([]string{string(path)}, args...)...))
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
