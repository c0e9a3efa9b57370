package postgresql

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Preflight checks find only the problems that are known in advance. Before each freeze the driver therefore also
// compares the running standby with its source. docs/postgresql.md lists the intended differences.

// snapshot is the source's side of a comparison.
type snapshot struct {
	Position uint64             `json:"position"`
	Settings map[string]setting `json:"settings"`
	// Files are the fingerprints of userFiles.
	Files map[string]string `json:"files,omitempty"`
}

// setting is a parameter as a new session sees it.
type setting struct {
	Value string `json:"value"`
	// Default means that the value is built in, or derived from the host.
	Default bool `json:"default,omitempty"`
}

// hostSettings differ between hosts, or between a primary and a standby.
var hostSettings = []string{"listen_addresses", "unix_socket_directories", "transaction_read_only",
	"transaction_isolation", "transaction_deferrable"}

// maxListed limits the items that one blocker names.
const maxListed = 5

func (s *server) takeSnapshot(ctx context.Context) (out *snapshot, err error) {
	out = &snapshot{}
	if out.Settings, err = s.sessionSettings(ctx); err != nil {
		return nil, err
	}
	if out.Files, err = s.fingerprintUserFiles(ctx); err != nil {
		return nil, err
	}
	return out, s.conn.QueryRow(ctx, `select pg_current_wal_flush_lsn() - '0/0'`).Scan(&out.Position)
}

// sessionSettings returns the settings that a new session gets. The login omits the driver's own parameters, which
// would hide the server's values. Setting the parameters after the login leaves reset_val unchanged.
func (s *server) sessionSettings(ctx context.Context) (map[string]setting, error) {
	config, err := s.connConfig(s.route)
	if err != nil {
		return nil, err
	}
	var statements []string
	for name, value := range config.RuntimeParams {
		if name != "application_name" && name != "event_triggers" {
			statements = append(statements, fmt.Sprintf("set %s = '%s'", name, value))
			delete(config.RuntimeParams, name)
		}
	}
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, connectError(err, s.route)
	}
	defer closeConn(conn)
	if _, err := conn.Exec(ctx, strings.Join(statements, ";")); err != nil {
		return nil, err
	}
	// Custom settings, which have a dot in their name, are not in pg_settings unless a library defines them.
	custom := slices.DeleteFunc(slices.Collect(maps.Keys(s.configured())), func(name string) bool {
		return !strings.Contains(name, ".")
	})
	rows, _ := conn.Query(ctx, `
		select lower(name), coalesce(reset_val, ''),
			source = 'default' or source = 'environment variable' and name = 'max_stack_depth'
		from pg_settings where context <> 'internal'
		union all select name, coalesce(current_setting(name, true), ''), false from unnest($1::text[]) name
		where name not in (select lower(name) from pg_settings)`, custom)
	out := map[string]setting{}
	var name string
	var value setting
	if _, err := pgx.ForEachRow(rows, []any{&name, &value.Value, &value.Default}, func() error {
		out[name] = value
		return nil
	}); err != nil {
		return nil, fmt.Errorf("read a session's settings: %w", err)
	}
	return out, nil
}

// differingSettings returns the names of the settings that differ, except the intended ones. A path may be relocated
// from the source's data directory.
func differingSettings(source, standby map[string]setting, sourceDir string, intended []string) (names []string) {
	all := map[string]setting{}
	maps.Copy(all, source)
	maps.Copy(all, standby)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		a, onSource := source[name]
		b, onStandby := standby[name]
		// Another minor version may have other settings, and another build other defaults.
		unset := (a.Default || !onSource) && (b.Default || !onStandby)
		if !unset && a.Value != b.Value && relocatePath(name, a.Value, sourceDir) != b.Value &&
			!slices.Contains(intended, name) {
			names = append(names, name)
		}
	}
	return names
}

// Compare returns a blocker for each unintended difference between the standby and the source that made the offer. It
// first gives the standby the source's current configuration, and finds the timelines that the promotion must skip.
func (d *Driver) Compare(ctx context.Context, p driver.Partition, offer driver.Offer) ([]contract.Difference, error) {
	defer d.lock(p).mu.Unlock()
	source, err := decodeSpec(offer.Spec)
	if err != nil {
		return nil, err
	}
	s, err := d.load(p)
	if err != nil {
		return nil, err
	}
	if s.Phase != syncing || !s.running() {
		return nil, errors.New("the standby is not running")
	}
	current := d.newServer(p)
	current.Bin = s.Bin
	if err := current.inherit(ctx, source); err != nil {
		return nil, err
	}
	_, unitProblems := current.checkUnit(ctx, source)
	if problems := dbhost.Messages(ctx, append(current.checkNeeds(ctx, source),
		unitProblems...)...); len(problems) > 0 {
		return contract.Fixable(problems...), ctx.Err()
	}
	defer s.disconnect()
	if err := s.reconfigure(ctx, current.state); err != nil {
		return nil, err
	}
	progress, err := s.replayProgress(ctx)
	if err != nil {
		return nil, err
	}
	// An older source sends no snapshot.
	if source.Snapshot != nil {
		blockers, err := s.differences(ctx, source)
		if err == nil && len(blockers) > 0 && progress.replayed < source.Snapshot.Position && !progress.streaming {
			err = errors.New("the standby is not streaming") // so the differences may never go away
		}
		if err == nil && len(blockers) == 0 {
			blockers, err = s.checkLibraryMismatch(ctx, current.mismatch, source.Snapshot.Position)
		}
		if err != nil || len(blockers) > 0 {
			return blockers, err
		}
	}
	_, number, _ := strings.Cut(progress.history, "/")
	timeline, err := strconv.ParseUint(number, 10, 32)
	if err != nil {
		return nil, err
	}
	if s.Timelines, err = s.fetchTimelines(ctx, uint32(timeline)); err != nil {
		return contract.Fixable(dbhost.Messages(ctx, err)...), ctx.Err()
	}
	return nil, s.save()
}

// reconfigure applies the source's current configuration to the standby, and connects. If that needs a restart, it
// stops the standby and returns an error, and the next call of Standby starts it.
func (s *server) reconfigure(ctx context.Context, current state) error {
	s.Settings, s.Files, s.Pending, s.Protocol = current.Settings, current.Files, current.Pending, current.Protocol
	s.Collation, s.Unit = current.Collation, current.Unit
	if err := s.applyConfig(true); err != nil {
		return err
	}
	// The postmaster reloads before it accepts the next connection.
	if err := errors.Join(s.save(), s.process.Signal(syscall.SIGHUP)); err != nil {
		return err
	}
	if err := s.connect(ctx); err != nil {
		return err
	}
	changed, err := column(ctx, s.conn, `select name from pg_settings where pending_restart
		and source <> 'command line' and name <> all($1)`, locationSettings)
	if err != nil || len(changed) == 0 {
		return err
	}
	s.memory.starts = 0
	if err := s.process.Signal(syscall.SIGINT); err != nil {
		return err
	}
	return errors.Join(fmt.Errorf("the standby restarts, because the source has a new %s", changed[0]),
		s.process.Wait(ctx))
}

func (s *server) differences(ctx context.Context, source spec) ([]contract.Difference, error) {
	var blockers []string
	own, err := s.sessionSettings(ctx)
	if err != nil {
		return nil, err
	}
	// The promotion restores the settings that only a standby needs. Those that await a restart are not among them.
	intended := slices.Concat(hostSettings, locationSettings, recoverySettings,
		slices.Collect(maps.Keys(s.standbySettings())))
	// Values may be secret, and a blocker is logged.
	if names := differingSettings(source.Snapshot.Settings, own, source.State.Dir, intended); names != nil {
		blockers = append(blockers, fmt.Sprintf("the move would change %s, because the source does not run with "+
			"the values in its configuration files: run SELECT pg_reload_conf() there, or undo the edit", some(names)))
	}
	var stale []string
	for _, path := range slices.Sorted(maps.Keys(source.Snapshot.Files)) {
		if s.fingerprint(path) != source.Snapshot.Files[path] {
			stale = append(stale, path)
		}
	}
	if stale != nil {
		blockers = append(blockers, fmt.Sprintf("replication does not carry the changes to %s in the data directory: "+
			"copy the files to %s on this host, or keep them outside the data directory", some(stale), s.Dir))
	}
	rejected, err := s.rejectedSettings(ctx)
	if err != nil {
		return nil, err
	}
	incomplete, err := s.checkDatabases(ctx)
	return append(contract.Fixable(slices.Concat(blockers, rejected)...), incomplete...), err
}

func some(items []string) string {
	if more := len(items) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:maxListed], ", "), more)
	}
	return strings.Join(items, ", ")
}

// rejectedSettings tries the settings of roles and databases whose validity depends on the host. The catalog that holds
// them is replicated, but a login ignores an invalid value with a warning.
func (s *server) rejectedSettings(ctx context.Context) (blockers []string, err error) {
	assignments, err := column(ctx, s.conn, `select distinct a from pg_db_role_setting, unnest(setconfig) a
		where a ~* '^(timezone|timezone_abbreviations|lc_\w+)=' order by 1`)
	for _, assignment := range assignments {
		name, value, _ := strings.Cut(assignment, "=")
		_, err := s.conn.Exec(ctx, `select set_config($1, $2, true)`, name, value)
		if hasCode(err, codeInvalidValue) {
			blockers = append(blockers, fmt.Sprintf("a role or database sets %s, which this host does not know: "+
				"install or upgrade tzdata, or generate the locale", assignment))
		} else if err != nil {
			return nil, err
		}
	}
	return blockers, err
}

// checkDatabases logs in to each database of the standby, and looks for the file of each relation in its catalog. The
// catalog is replayed together with the files, so lag makes no difference. Sizes are compared by the audit.
func (s *server) checkDatabases(ctx context.Context) (blockers []contract.Difference, err error) {
	const remedy = `: start the move again with "cluster move cancel" and "cluster move start"`
	missing, err := confirmed(ctx, s.conn, `select datname::text from pg_database
		where datconnlimit <> -2 and dattablespace = (select oid from pg_tablespace where spcname = 'pg_default')
			and pg_stat_file('base/' || oid || '/PG_VERSION', true) is null`)
	if err != nil {
		return nil, err
	}
	if len(missing) > 0 {
		return contract.Permanent("the standby lacks the files of database " + some(missing) + remedy), nil
	}
	names, err := column(ctx, s.conn, connectableDatabases)
	for _, name := range names {
		conn, err := s.dial(ctx, loginMethod{s.route.endpoint, s.route.login, name})
		refusal, refused := errors.AsType[*pgconn.PgError](err)
		switch {
		case refused && refusal.Code == codeNoDatabase && refusal.Detail == "":
			continue // it was dropped
		case refused && !hasCode(err, codeUnavailable) && !hasCode(err, codeResources):
			blockers = append(blockers, contract.Difference{Text: fmt.Sprintf("database %s works on the source, but "+
				"a login on the standby fails: %s: correct that on this host", name, refusal.Message)})
			continue
		case err != nil:
			return nil, err
		}
		missing, err := confirmed(ctx, conn, `select oid::regclass::text from pg_class, pg_relation_filepath(oid) path
			where relpersistence = 'p' and path is not null and pg_stat_file(path, true) is null`)
		closeConn(conn)
		if err != nil {
			return nil, fmt.Errorf("check database %q: %w", name, err)
		}
		if len(missing) > 0 {
			text := fmt.Sprintf("the standby lacks the files of %s in database %s%s", some(missing), name, remedy)
			blockers = append(blockers, contract.Difference{Text: text, Permanent: true})
		}
	}
	return blockers[:min(len(blockers), maxListed)], err
}

// confirmed runs a query twice and returns the rows in both results. This excludes an object that is being dropped.
func confirmed(ctx context.Context, conn *pgx.Conn, query string) ([]string, error) {
	first, err := column(ctx, conn, query)
	if err != nil || len(first) == 0 {
		return nil, err
	}
	second, err := column(ctx, conn, query)
	return slices.DeleteFunc(second, func(item string) bool { return !slices.Contains(first, item) }), err
}
