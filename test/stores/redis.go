package stores

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// Redis has a server for each partition.
type Redis struct{ dir, driver string }

// NewRedis prepares Redis in dir, which has a short name and is used by this host alone.
func NewRedis(examples Examples, dir string) (Store, error) {
	if err := private(dir, "redis"); err != nil {
		return nil, err
	}
	// The options are those of the example.
	name := dir + "/{topic}-{index}"
	driver, err := examples.withCommands(dir, "redis.yaml",
		runs(name, "redis-server")+" || {\n"+
			`  `+as("redis")+`redis-server --dir "{directory}" --appendonly yes --appendfsync always --save "" --port 0 --daemonize yes \`+"\n"+
			"    --unixsocket "+name+".sock --pidfile "+name+".pid --logfile "+name+".log\n"+
			"}\nuntil redis-cli -e -s "+name+".sock ping 2>/dev/null; do sleep 0.01; done",
		"! "+runs(name, "redis-server")+" || kill $(cat "+name+".pid)\nwhile "+runs(name,
			"redis-server")+"; do sleep 0.01; done")
	return &Redis{dir, driver}, err
}

// runs returns a shell test that the pid file names the live server. It matches the command line, because a pid can be
// reused after a crash and a zombie's command line is empty.
func runs(name, server string) string {
	return fmt.Sprintf(`grep -qs "%s.*%s" /proc/$(cat %s.pid 2>/dev/null || echo none)/cmdline`, server, name, name)
}

// Driver implements Store.
func (r *Redis) Driver() string { return r.driver }

// Stop implements Store.
func (r *Redis) Stop() error { return stopServers(r.dir, "*.pid", syscall.SIGTERM) }

// Dial implements Store.
func (r *Redis) Dial(ctx context.Context, partition string) (Conn, error) {
	return DialRedis(ctx, "unix", filepath.Join(r.dir, strings.ReplaceAll(partition, "/", "-")+".sock"))
}

// DialRedis connects to any Redis.
func DialRedis(ctx context.Context, network, address string) (Conn, error) {
	var d net.Dialer
	c, err := d.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return &redisConn{c, bufio.NewReader(c)}, nil
}

func dial(ctx context.Context, socket string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "unix", socket)
}

// limit applies ctx's deadline to a connection.
func limit(ctx context.Context, c net.Conn) error {
	at, _ := ctx.Deadline()
	return c.SetDeadline(at)
}

type redisConn struct {
	net.Conn
	in *bufio.Reader
}

func (c *redisConn) call(ctx context.Context, command string) (string, error) {
	if err := limit(ctx, c.Conn); err != nil {
		return "", err
	}
	if _, err := io.WriteString(c.Conn, command+"\r\n"); err != nil {
		return "", err
	}
	return c.line()
}

func (c *redisConn) line() (string, error) {
	text, err := c.in.ReadString('\n')
	if text = strings.TrimSuffix(text, "\r\n"); err == nil && strings.HasPrefix(text, "-") {
		err = fmt.Errorf("%w: %s", ErrRefused, text[1:])
	}
	return text, err
}

// Write implements Conn.
func (c *redisConn) Write(ctx context.Context, n int) error {
	_, err := c.call(ctx, "rpush notes "+strconv.Itoa(n))
	return err
}

// Read implements Conn.
func (c *redisConn) Read(ctx context.Context) ([]int, error) {
	count, err := c.call(ctx, "lrange notes 0 -1")
	if err != nil {
		return nil, err
	}
	left, err := strconv.Atoi(strings.TrimPrefix(count, "*"))
	if err != nil {
		return nil, err
	}
	rows := make([]string, left)
	for i := range rows {
		if _, err := c.line(); err != nil { // skip the length line
			return nil, err
		}
		if rows[i], err = c.line(); err != nil {
			return nil, err
		}
	}
	return numbers(rows)
}

// Fill implements Filler.
func (c *redisConn) Fill(ctx context.Context, mib int) error {
	for i := range mib {
		if _, err := c.call(ctx, fmt.Sprintf("*3\r\n$3\r\nset\r\n$%d\r\nfill-%08d\r\n$%d\r\n%s",
			13, i, 1<<20, strings.Repeat("naradctl", 1<<17))); err != nil {
			return err
		}
	}
	return nil
}
