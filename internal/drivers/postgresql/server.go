package postgresql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// SQLSTATE codes and classes.
const (
	codeUnauthorized = "28"
	codeNoDatabase   = "3D000"
	codeStartingUp   = "57P03"
	codeWrongState   = "55000"
	codeInvalidValue = "22023"
	codeResources    = "53"
	codeUnavailable  = "57"
)

func hasCode(err error, prefix string) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && strings.HasPrefix(pgErr.Code, prefix)
}

// server is one partition's PostgreSQL, as seen during one call of the driver. The Driver loads a new value for each
// call, because the server outlives the agent and may change between calls. The value belongs to that call, and state
// that must last longer is saved to disk or kept in the instance.
type server struct {
	state
	host      dbhost.Host
	partition driver.Partition
	memory    *instance
	account   dbhost.Account
	process   dbhost.Process // zero if the server is not running
	conn      *pgx.Conn      // nil until connected
	route     loginMethod    // how conn logged in
	// children are the server's other processes when it was found.
	children []dbhost.Process
	// emptiesUnlogged means that the topic lets unlogged relations arrive empty.
	emptiesUnlogged bool
	// finalAdvanceTime is Driver.FinalAdvanceTime.
	finalAdvanceTime time.Duration
	// mismatch is set by inherit.
	mismatch libraryMismatch
}

// loginMethod is a way to log in to a server.
type loginMethod struct {
	endpoint        dbhost.Endpoint
	login, database string
}

func (d *Driver) newServer(p driver.Partition) *server {
	return &server{
		host: d.host, partition: p, memory: d.instances.Get(p.Directory), emptiesUnlogged: d.emptiesUnlogged(p),
		finalAdvanceTime: d.FinalAdvanceTime,
	}
}

// SetUnloggedRule gives the driver a function that reports whether a topic lets unlogged relations arrive empty. It
// must precede all other calls.
func (d *Driver) SetUnloggedRule(allowsEmpty func(topic string) bool) { d.allowsEmpty = allowsEmpty }

func (d *Driver) emptiesUnlogged(p driver.Partition) bool {
	topic, _, _ := strings.Cut(p.Name, "/")
	return d.allowsEmpty != nil && d.allowsEmpty(topic)
}

// load reads a partition's state and finds its postmaster.
func (d *Driver) load(p driver.Partition) (s *server, err error) {
	s = d.newServer(p)
	if s.account, err = dbhost.LoadState(p.Directory, &s.state); err != nil {
		return nil, err
	}
	s.process, s.children, err = Program.Find(p.Directory)
	return s, err
}

// connect is load for calls that need a running server.
func (d *Driver) connect(ctx context.Context, p driver.Partition) (*server, error) {
	s, err := d.load(p)
	if err != nil {
		return nil, err
	}
	return s, s.connect(ctx)
}

func (s *server) running() bool { return s.process.PID != 0 }

// child returns the server's child process with a PID, or the zero Process if the child started after s was loaded.
func (s *server) child(pid int) dbhost.Process {
	if i := slices.IndexFunc(s.children, func(p dbhost.Process) bool { return p.PID == pid }); i >= 0 {
		return s.children[i]
	}
	return dbhost.Process{}
}

func (s *server) path(name string) string { return filepath.Join(s.partition.Directory, name) }

func (s *server) runDir() string { return dbhost.RunDir(s.partition.Directory) }

func socketPath(dir string, port int) string {
	return filepath.Join(dir, fmt.Sprintf(".s.PGSQL.%d", port))
}

// postmaster returns the status ("starting", "ready", "standby" or "stopping") and the addresses in postmaster.pid.
// The status is empty if the running server has not written it yet.
func (s *server) postmaster() (status string, endpoints []dbhost.Endpoint) {
	const pidLine, portLine, socketLine, addressLine, statusLine = 0, 3, 4, 5, 7
	text, err := s.account.ReadFile(s.path("postmaster.pid"))
	lines := strings.Split(string(text), "\n")
	if err != nil || len(lines) <= statusLine || lines[pidLine] != strconv.Itoa(s.process.PID) {
		return "", nil
	}
	port, _ := strconv.Atoi(lines[portLine])
	if dir := lines[socketLine]; dir != "" {
		if dir[0] != '@' {
			dir = resolve(s.partition.Directory, dir)
		}
		endpoints = append(endpoints, dbhost.Endpoint{Network: "unix", Address: socketPath(dir, port)})
	}
	if lines[addressLine] != "" {
		endpoints = append(endpoints, dbhost.TCP(lines[addressLine], port))
	}
	return strings.TrimSpace(lines[statusLine]), endpoints
}

// sessionParameters override whatever the server, the role or the database sets that would affect the driver.
var sessionParameters = map[string]string{
	"application_name": "naradctl-plane",
	// Users' objects stay out of a superuser's queries.
	"search_path": "pg_catalog", "role": "none",
	// How queries are read and results are written. Text is not converted, so that a name can be sent back unchanged.
	"client_encoding": "SQL_ASCII", "standard_conforming_strings": "on", "array_nulls": "on",
	"transform_null_equals": "off", "bytea_output": "hex", "DateStyle": "ISO, MDY", "IntervalStyle": "postgres",
	"extra_float_digits": "1", "quote_all_identifiers": "off",
	// A standby refuses serializable mode.
	"default_transaction_isolation": "read committed", "exit_on_error": "off",
	"statement_timeout": "0", "lock_timeout": "0", "idle_session_timeout": "0",
	"idle_in_transaction_session_timeout": "0",
}

// connConfig returns a configuration that the agent's PG* environment variables do not influence.
func (s *server) connConfig(r loginMethod) (*pgx.ConnConfig, error) {
	mode := "disable"
	if r.endpoint.Network == "tcp" {
		mode = "prefer"
	}
	config, err := pgx.ParseConfig("host=127.0.0.1 port=5432 passfile=/dev/null target_session_attrs=any " +
		"sslcert='' sslkey='' sslrootcert='' sslmode=" + mode)
	if err != nil {
		return nil, err
	}
	config.User, config.Database = r.login, r.database
	config.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return s.account.Dial(ctx, r.endpoint.Network, r.endpoint.Address)
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	config.RuntimeParams = maps.Clone(sessionParameters)
	version, _ := s.account.ReadFile(s.path("PG_VERSION")) // without it, the connection fails anyway
	if major, _ := strconv.Atoi(strings.TrimSpace(string(version))); major >= 17 {
		// A login trigger is a user's code, and may write.
		config.RuntimeParams["transaction_timeout"], config.RuntimeParams["event_triggers"] = "0", "off"
	}
	config.Password, err = s.host.Password(s.partition.Name)
	return config, err
}

func (s *server) dial(ctx context.Context, r loginMethod) (*pgx.Conn, error) {
	config, err := s.connConfig(r)
	if err != nil {
		return nil, err
	}
	conn, err := pgx.ConnectConfig(ctx, config)
	return conn, connectError(err, r)
}

// connectError replaces the library's placeholder address with the real one.
func connectError(err error, r loginMethod) error {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		err = pgErr
	} else if netErr, ok := errors.AsType[*net.OpError](err); ok {
		err = netErr.Err
	}
	if err != nil {
		return fmt.Errorf("connect to %s as %s: %w", r.endpoint.Address, r.login, err)
	}
	return nil
}

// routes lists the ways to log in, beginning with the one that worked last.
func (s *server) routes() []loginMethod {
	logins := []string{s.host.Login}
	if s.Phase != serving || s.host.Login == "" {
		logins = []string{cmp.Or(s.Login, s.account.Name), s.account.Name, "postgres"}
	}
	_, endpoints := s.postmaster()
	var out []loginMethod
	if last := s.memory.route.Load(); last != nil && slices.Contains(endpoints, last.endpoint) {
		out = append(out, *last)
	}
	for _, endpoint := range endpoints {
		for _, login := range logins {
			if r := (loginMethod{endpoint, login, "postgres"}); !slices.Contains(out, r) {
				out = append(out, r)
			}
		}
	}
	return out
}

// connect logs in as a superuser.
func (s *server) connect(ctx context.Context) error {
	s.disconnect()
	var first error
	for _, r := range s.routes() {
		conn, err := s.dial(ctx, r)
		if hasCode(err, codeNoDatabase) {
			r.database = "template1"
			conn, err = s.dial(ctx, r)
		}
		if err == nil && conn.PgConn().ParameterStatus("is_superuser") != "on" {
			closeConn(conn)
			err = fmt.Errorf("role %s is not a superuser: add ?login=ROLE to the store in agent.stores", r.login)
		}
		if err == nil {
			s.conn, s.route = conn, r
			s.memory.route.Store(&r)
			return nil
		}
		if hasCode(err, codeStartingUp) {
			return err
		}
		first = cmp.Or(first, err)
	}
	if hasCode(first, codeUnauthorized) {
		return fmt.Errorf(`%w: %s; or allow "local all %s peer" in pg_hba.conf`+peerEffect,
			first, s.host.LoginRemedy(s.partition.Name), s.account.Name)
	}
	return cmp.Or(first, fmt.Errorf("no PostgreSQL server is running in %s", s.partition.Directory))
}

// resumeSession is like connect, but reuses the connection saved by keepSession. The caller of either holds the
// instance's lock.
func (s *server) resumeSession(ctx context.Context) error {
	s.disconnect()
	s.conn, s.memory.session = s.memory.session, nil
	if s.conn != nil && s.conn.Ping(ctx) == nil {
		return nil
	}
	return s.connect(ctx)
}

func (s *server) keepSession() {
	if s.conn != nil {
		s.memory.session, s.conn = s.conn, nil
	}
}

func (s *server) disconnect() {
	if s.conn != nil {
		closeConn(s.conn)
		s.conn = nil
	}
}

func closeConn(conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = conn.Close(ctx)
}

// column returns the single text column of a query.
func column(ctx context.Context, conn *pgx.Conn, query string, args ...any) ([]string, error) {
	rows, _ := conn.Query(ctx, query, args...) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
