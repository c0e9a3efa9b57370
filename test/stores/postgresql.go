package stores

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// debianPostgreSQL is the installation directory that the example driver uses.
const debianPostgreSQL = "/usr/lib/postgresql/15/"

// postgresql returns the directory of the installed Debian version.
func postgresql() (string, error) {
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if err != nil || len(found) == 0 {
		return "", errors.Join(errors.New("no PostgreSQL is installed here: apt-get install postgresql"), err)
	}
	return strings.TrimSuffix(found[len(found)-1], "bin/initdb"), nil
}

func ids(name string) (uid, gid int, err error) {
	u, err := user.Lookup(name)
	if err != nil {
		return 0, 0, err
	}
	uid, err1 := strconv.Atoi(u.Uid)
	gid, err2 := strconv.Atoi(u.Gid)
	return uid, gid, errors.Join(err1, err2)
}

// PostgreSQL has a server for each partition.
type PostgreSQL struct{ dir, driver string }

// NewPostgreSQL prepares PostgreSQL in dir, which has a short name and is used by this host alone.
func NewPostgreSQL(examples Examples, dir string) (Store, error) {
	installed, err := postgresql()
	if err != nil {
		return nil, err
	}
	if err := private(dir, "postgres"); err != nil {
		return nil, err
	}
	name, ctl := dir+"/{topic}-{index}", as("postgres")+installed+`bin/pg_ctl --wait --silent --pgdata "{directory}" `
	// As in the example, each server has its own socket directory. The socket's lock file starts with the server's pid.
	driver, err := examples.withCommands(dir, "postgresql.yaml",
		ctl+"status >/dev/null || {\n  "+as("postgres")+"mkdir -p "+name+"\n  "+
			ctl+"--log "+name+`/log --options "-c listen_addresses= -c unix_socket_directories=`+name+`" start`+"\n}",
		"! "+ctl+"status >/dev/null || "+ctl+"--mode fast stop")
	return &PostgreSQL{dir: dir, driver: driver}, err
}

// Driver implements Store.
func (p *PostgreSQL) Driver() string { return p.driver }

// Stop implements Store.
func (p *PostgreSQL) Stop() error { return stopServers(p.dir, "*/.s.PGSQL.5432.lock", syscall.SIGQUIT) }

// Dial implements Store.
func (p *PostgreSQL) Dial(ctx context.Context, partition string) (Conn, error) {
	raw, err := dial(ctx, filepath.Join(p.dir, strings.ReplaceAll(partition, "/", "-"), ".s.PGSQL.5432"))
	if err != nil {
		return nil, err
	}
	c := &postgresConn{raw, bufio.NewReader(raw)}
	// The startup message: protocol version, user and database.
	if _, err = c.call(ctx, 0, "\x00\x03\x00\x00user\x00postgres\x00database\x00postgres\x00\x00"); err == nil {
		_, err = c.call(ctx, 'Q', "set client_min_messages = error; create table if not exists notes (n int)\x00")
	}
	if err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	return c, nil
}

// postgresConn speaks the simple query protocol.
type postgresConn struct {
	net.Conn
	in *bufio.Reader
}

// call sends a message, waits until the server is ready, and returns the first column of each row. The startup message
// has kind 0.
func (c *postgresConn) call(ctx context.Context, kind byte, text string) (rows []string, err error) {
	if err := limit(ctx, c.Conn); err != nil {
		return nil, err
	}
	message := binary.BigEndian.AppendUint32(nil, uint32(4+len(text)))
	if kind != 0 {
		message = append([]byte{kind}, message...)
	}
	if _, err := c.Conn.Write(append(message, text...)); err != nil {
		return nil, err
	}
	var refused error
	for {
		var head [5]byte
		if _, err := io.ReadFull(c.in, head[:]); err != nil {
			return nil, errors.Join(refused, err)
		}
		body := make([]byte, binary.BigEndian.Uint32(head[1:])-4)
		if _, err := io.ReadFull(c.in, body); err != nil {
			return nil, err
		}
		switch head[0] {
		case 'E':
			refused = fmt.Errorf("%w: %s", ErrRefused, strings.ReplaceAll(string(body), "\x00", " "))
		case 'R':
			if how := binary.BigEndian.Uint32(body); how != 0 {
				return nil, fmt.Errorf("the server wants authentication %d", how)
			}
		case 'D':
			n := binary.BigEndian.Uint32(body[2:])
			rows = append(rows, string(body[6:6+n]))
		case 'Z':
			return rows, refused
		}
	}
}

// Write implements Conn.
func (c *postgresConn) Write(ctx context.Context, n int) error {
	_, err := c.call(ctx, 'Q', fmt.Sprintf("insert into notes values (%d)\x00", n))
	return err
}

// Read implements Conn.
func (c *postgresConn) Read(ctx context.Context) ([]int, error) {
	rows, err := c.call(ctx, 'Q', "select n from notes\x00")
	if err != nil {
		return nil, err
	}
	return numbers(rows)
}

// Fill implements Filler.
func (c *postgresConn) Fill(ctx context.Context, mib int) error {
	_, err := c.call(ctx, 'Q',
		fmt.Sprintf("create table fill as select g, repeat(md5(g::text), 31) from generate_series(1, %d) g; "+
			"checkpoint\x00", mib<<10))
	return err
}
