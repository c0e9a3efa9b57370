package stores

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// pgTemplate is a tar archive of a new data directory. Unpacking it is much cheaper than initdb.
var pgTemplate struct {
	sync.Mutex
	tar []byte
}

// unpackPostgreSQL creates a stopped server. In its settings, $HOST stands for the host's directory and $DATA for the
// data directory.
func unpackPostgreSQL(t *testing.T, settings ...string) *side {
	t.Helper()
	s := newSide(t, "postgresql")
	must.OK(t, s.account.MakeDir(s.p.Directory))
	pgTemplate.Lock()
	defer pgTemplate.Unlock()
	if pgTemplate.tar == nil {
		s.run("initdb", "-D", s.p.Directory, "-U", "postgres", "-A", "trust", "--no-sync", "--wal-segsize=1",
			"--locale=C.UTF-8")
		archive, err := exec.Command("tar", "-c", "-C", s.p.Directory, ".").Output()
		must.OK(t, err)
		pgTemplate.tar = archive
	} else {
		unpack := exec.Command("tar", "-x", "-C", s.p.Directory)
		unpack.Stdin = bytes.NewReader(pgTemplate.tar)
		must.OK(t, unpack.Run())
	}
	s.write("pg_hba.conf", "local all,replication all trust\nhost all,replication all 127.0.0.0/8 trust\n")
	s.write("postgresql.conf", fmt.Sprintf("listen_addresses = '%s'\nport = %s\nunix_socket_directories = ''\n"+
		"shared_buffers = 4MB\nmax_connections = 20\nautovacuum = off\n%s\n",
		s.Host, Port(db), s.expand(strings.Join(settings, "\n"))))
	return s
}

// startPostgreSQL starts a server by hand, and has the driver adopt it.
func startPostgreSQL(t *testing.T, settings ...string) *side {
	t.Helper()
	s := unpackPostgreSQL(t, settings...)
	s.pgCtl("start")
	s.open()
	return s
}

func (s *side) expand(text string) string {
	return strings.NewReplacer("$HOST", s.Dir, "$DATA", s.p.Directory).Replace(text)
}

// write creates a file of the server's user. A relative name is in the data directory.
func (s *side) write(name, text string) {
	s.t.Helper()
	if !filepath.IsAbs(name) {
		name = s.path(name)
	}
	must.OK(s.t, s.account.WriteFile(name, []byte(text)))
}

func (s *side) pgCtl(action string, args ...string) {
	s.t.Helper()
	s.run("pg_ctl", append([]string{action, "-t", "300", "-D", s.p.Directory, "-l", s.path(dbhost.LogFile)},
		args...)...)
}

// differences returns the blockers that the comparison of s with its source finds.
func (s *side) differences(source *side) string {
	s.t.Helper()
	blockers, err := s.compareWith(source)
	must.OK(s.t, err)
	var lines []string
	for _, d := range blockers {
		// The text and the typed remedy must agree.
		equal(s.t, "permanence of "+d.Text, d.Permanent, restartAdvice.MatchString(d.Text))
		lines = append(lines, d.Text)
	}
	return strings.Join(lines, "\n")
}

var restartAdvice = regexp.MustCompile(`start the move again|cancel the move|more differences`)

func (s *side) compareWith(source *side) ([]contract.Difference, error) {
	return s.driver.(contract.Driver).Compare(s.ctx, s.p, source.offer())
}

// moveFrom performs a whole warm move.
func (s *side) moveFrom(source *side) {
	s.t.Helper()
	s.follow(source)
	equal(s.t, "differences", s.differences(source), "")
	s.takeOver(source)
}

// pgConfiguration is a way in which people run PostgreSQL.
type pgConfiguration struct {
	settings []string
	// prepare changes the stopped server, and returns its command line options.
	prepare    func(s *side) string
	statements []string
	// probes are queries for what is special about it.
	probes []string
	// untilRestart is a setting that a promoted standby cannot have before its first restart.
	untilRestart string
}

var pgConfigurations = map[string]pgConfiguration{
	"Debian": {prepare: func(s *side) string {
		etc := s.Dir + "/etc"
		for _, dir := range []string{etc, etc + "/conf.d", etc + "/stats"} {
			must.OK(s.t, s.account.MakeDir(dir))
		}
		for _, name := range []string{"postgresql.conf", "pg_hba.conf", "pg_ident.conf"} {
			must.OK(s.t, os.Rename(s.path(name), etc+"/"+name))
		}
		text := "data_directory = '$DATA'\nexternal_pid_file = '$HOST/etc/pid'\ncluster_name = '15/main'\n" +
			"hba_file = '$HOST/etc/pg_hba.conf'\nident_file = '$HOST/etc/pg_ident.conf'\n"
		if version, _ := os.ReadFile(s.path("PG_VERSION")); string(version) == "14\n" {
			text += "stats_temp_directory = '../etc/stats'\n"
		}
		s.write(etc+"/conf.d/10.conf", s.expand(text))
		s.write(etc+"/conf.d/20.conf", "include '../postgresql.conf'\nwork_mem = 7MB\ndatestyle = 'iso, dmy'")
		s.write(etc+"/main.conf", "include_dir 'conf.d'\ninclude_if_exists 'absent.conf'")
		return "-c config_file=" + etc + "/main.conf"
	}},
	"command line": {
		prepare: func(*side) string {
			return `-c default_transaction_isolation=serializable -cstatement_timeout=1h --search-path=app,public ` +
				`-c "app.region=it's eu" -S 9000 -N 21 -c lock_timeout=1h -c temp_buffers=9MB`
		},
		statements: []string{"alter role postgres set temp_buffers = '2MB'"},
		probes:     []string{"show app.region"},
	},
	"roles and databases": {
		statements: []string{"alter database postgres set session_preload_libraries = auto_explain",
			"alter role app set timezone = 'Asia/Tokyo'", "alter role app in database postgres set app.tenant = 7",
			"alter role postgres set idle_session_timeout = '1h'", "alter role all set work_mem = '5MB'"},
		probes: []string{"select setrole::regrole, setconfig from pg_db_role_setting order by setconfig"},
	},
	"archiving": {settings: []string{"archive_mode = on", "archive_command = 'true \"%p\" 100%%'",
		"restore_command = 'false'", "archive_timeout = 1h", "wal_keep_size = 3MB"}},
	"TLS": {
		settings: []string{"ssl = on", "ssl_cert_file = '$DATA/tls/server.crt'", "ssl_key_file = 'tls/server.key'",
			"ssl_min_protocol_version = 'TLSv1.3'"},
		prepare: writeCertificate,
		probes:  []string{"select ssl, version from pg_stat_ssl where pid = pg_backend_pid()"},
	},
	"monitoring": {
		settings: []string{"shared_preload_libraries = 'pg_stat_statements, auto_explain'", "logging_collector = on",
			"pg_stat_statements.max = 123", "log_destination = 'csvlog,stderr'", "log_connections = on",
			"log_line_prefix = '%m [%p] \\'%u\\' # '", "update_process_title = off"},
		statements: []string{"create extension pg_stat_statements"},
		probes:     []string{"select count(*) > 0 from pg_stat_statements"},
	},
	"pending restart": {statements: []string{"alter system set max_connections = 15",
		"alter system set shared_buffers = '6MB'", "alter system set work_mem = '3MB'", "select pg_reload_conf()"}},
	"output formats": {
		settings: []string{"bytea_output = escape", "standard_conforming_strings = off", "client_encoding = LATIN1",
			"intervalstyle = iso_8601", "datestyle = 'German'", "array_nulls = off", "quote_all_identifiers = on"},
		statements: []string{"select pg_create_physical_replication_slot('replica', true)"},
	},
	"outgoing connections": {
		statements: []string{"create extension postgres_fdw", "create server crm foreign data wrapper postgres_fdw",
			"create subscription feed connection 'dbname=other' publication p with (connect = false)"},
		probes: []string{"select srvname from pg_foreign_server", "select subname, subenabled from pg_subscription"},
	},
	"group access": {prepare: func(s *side) string {
		must.OK(s.t, exec.Command("chmod", "-R", "g+rX", s.p.Directory).Run())
		return ""
	}},
	"two-phase commit": {
		settings: []string{"max_prepared_transactions = 3", "track_commit_timestamp = on", "wal_level = logical"},
		statements: []string{"create table held (id int)", "create publication everything for all tables", "begin",
			"insert into held values (1)", "prepare transaction 'order 1'"},
		probes: []string{"select gid from pg_prepared_xacts", "select pubname from pg_publication",
			"select mode from pg_locks where relation = 'held'::regclass"},
	},
	"former standby": {
		settings: []string{"hot_standby = off", "primary_conninfo = 'dbname=old'", "primary_slot_name = 'old'",
			"recovery_min_apply_delay = 1h", "max_standby_streaming_delay = -1", "hot_standby_feedback = on"},
		untilRestart: "hot_standby",
	},
	"extensions": {
		settings: []string{"app.motto = 'a \\\\ b'", "default_text_search_config = 'pg_catalog.german'",
			"allow_in_place_tablespaces = on"},
		statements: []string{"create extension hstore version '1.4'", "create extension unaccent",
			"create text search dictionary synonyms (template = synonym, synonyms = synonym_sample)",
			"create tablespace inside location ''",
			"create table spaced tablespace inside as select 'a=>b'::hstore"},
		probes: []string{"table spaced", "select ts_lexize('synonyms', 'postgres'), unaccent('é')", "show app.motto",
			"select extname, extversion from pg_extension order by 1"},
	},
}

func writeCertificate(s *side) string {
	key := must.Get(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	certificate := must.Get(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	must.OK(s.t, s.account.MakeDir(s.path("tls")))
	s.write("tls/server.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})))
	s.write("tls/server.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY",
		Bytes: must.Get(x509.MarshalPKCS8PrivateKey(key))})))
	return ""
}

func (c pgConfiguration) start(t *testing.T) *side {
	s := unpackPostgreSQL(t, c.settings...)
	options := ""
	if c.prepare != nil {
		options = c.prepare(s)
	}
	s.pgCtl("start", "-o", options)
	s.sql(append([]string{"create role app login superuser", "create table public.orders (id int)"},
		c.statements...)...)
	return s
}

// observe returns everything that two roles see of a server, except its location.
func (c pgConfiguration) observe(s *side, ignored string) (seen []string) {
	queries := append([]string{`select name, setting, pending_restart from pg_settings
		where name not in ('listen_addresses', 'unix_socket_directories', 'data_directory', 'config_file', 'hba_file',
			'ident_file', 'external_pid_file', 'stats_temp_directory', '` + ignored + `') order by name`,
		"select type, database, user_name, address, auth_method from pg_hba_file_rules",
		"select datname from pg_database union all select slot_name from pg_replication_slots order by 1",
		"select pg_is_in_recovery(), array_agg(id order by id) from public.orders"}, c.probes...)
	for _, path := range []string{".", "base", "global/pg_control", "PG_VERSION", "pg_wal"} {
		seen = append(seen, fmt.Sprint(path, ": ", must.Get(os.Stat(s.path(path))).Mode()))
	}
	for _, role := range []string{"postgres", "app"} {
		conn, err := pgx.Connect(s.ctx, "postgres://"+role+"@"+s.Address(db)+"/postgres?sslmode=prefer")
		must.OK(s.t, err)
		results, err := conn.PgConn().Exec(s.ctx, strings.Join(queries, ";")).ReadAll()
		must.OK(s.t, err)
		must.OK(s.t, conn.Close(s.ctx))
		for _, result := range results {
			for _, row := range result.Rows {
				seen = append(seen, strings.ReplaceAll(fmt.Sprintf("%s: %s", role, row), s.p.Directory+"/", ""))
			}
		}
	}
	return seen
}

// backups returns what a dump of a server contains, and which files a base backup does. The backup must be valid.
func (s *side) backups() (seen []string) {
	s.t.Helper()
	server := []string{"-h", s.Host, "-p", Port(db), "-U", "postgres"}
	dump, err := s.account.Run(s.ctx, s.Program("pg_dumpall"), server...)
	must.OK(s.t, err)
	for line := range strings.Lines(dump) {
		if !strings.Contains(line, `restrict `) { // a random key for psql
			seen = append(seen, line)
		}
	}
	dir := s.Dir + "/backup"
	must.OK(s.t, s.account.MakeDir(dir))
	defer os.RemoveAll(dir)
	s.run("pg_basebackup", append(server, "-D", dir, "-c", "fast", "-N")...)
	s.run("pg_verifybackup", dir)
	for _, entry := range must.Get(os.ReadDir(dir)) {
		// Other files differ by design: the driver adds its state, and gathers an external configuration.
		if name := entry.Name(); entry.IsDir() || strings.HasSuffix(name, ".signal") {
			seen = append(seen, fmt.Sprint(name, " ", must.Get(entry.Info()).Mode()))
		}
	}
	return seen
}

// TestBuiltinPostgreSQLMatchesItsControl compares a moved server with an identical one that the driver never touches.
func TestBuiltinPostgreSQLMatchesItsControl(t *testing.T) {
	t.Parallel()
	for name, c := range pgConfigurations {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			control, a, b := c.start(t), c.start(t), newSide(t, "postgresql")
			writes := 0
			same := func(when string, s *side, ignored string) {
				t.Helper()
				writes++
				for _, each := range []*side{control, s} {
					each.sql(fmt.Sprintf("insert into public.orders values (%d)", writes))
				}
				if diff := cmp.Diff(c.observe(control, ignored), c.observe(s, ignored)); diff != "" {
					t.Fatalf("%s, the server differs from its control:\n%s", when, diff)
				}
			}
			a.open()
			same("after its adoption", a, "")
			b.moveFrom(a)
			must.OK(t, os.RemoveAll(a.Dir+"/etc"))
			same("after a move", b, c.untilRestart)
			if diff := cmp.Diff(control.backups(), b.backups()); diff != "" {
				t.Fatalf("after a move, the backups differ from the control's:\n%s", diff)
			}

			// A move that is cancelled in its freeze restarts the source.
			must.OK(t, os.RemoveAll(a.p.Directory))
			a.follow(b)
			equal(t, "differences", a.differences(b), "")
			equal(t, "fallback", b.cutover().Fallback, "")
			must.OK(t, a.driver.Close(a.ctx, a.p))
			b.open()
			must.OK(t, b.driver.StopReplication(b.ctx, b.p))
			control.pgCtl("restart")
			same("after a cancelled move", b, "")

			must.OK(t, b.driver.Close(b.ctx, b.p))
			b.restartDriver()
			b.open()
			same("after a restart", b, "")

			// The owner of a released server starts it without the driver, and without options.
			b.pgCtl("stop")
			b.pgCtl("start")
			same("after its release", b, "")
		})
	}
}
