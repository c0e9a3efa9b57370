package postgresql

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// peerEffect follows advice to add a peer rule, because that rule widens access.
const peerEffect = " (which admits that system user without a password)"

// warmPause is the estimate for a cutover: a shutdown after a checkpoint, and a promotion.
const warmPause = 300 * time.Millisecond

var errStandby = errors.New("the server is a standby: adopt its primary instead, or run pg_ctl promote")

// spec describes the source's server to the destination's driver.
type spec struct {
	State state  `json:"state"`
	User  string `json:"user"`
	// Password is the driver's, if it has one.
	Password string `json:"password,omitempty"`
	// Locales, Libraries and Needs are the server's host dependencies. Like Snapshot, they are set only in an offer.
	Locales   []string         `json:"locales,omitempty"`
	Libraries []string         `json:"libraries,omitempty"`
	Needs     hostDependencies `json:"needs,omitzero"`
	Snapshot  *snapshot        `json:"snapshot,omitempty"`
	// Versions are those of the source's libraries. A cutover lacks them. Only a warm offer has Dependents.
	Versions   *versions   `json:"versions,omitempty"`
	Dependents *dependents `json:"dependents,omitempty"`
	// Protection is set only in the offer of a running server.
	Protection dbhost.Protection `json:"protection,omitzero"`
	// Unarchived is the result of leftToArchive. Only a cutover has it.
	Unarchived map[string][]byte `json:"unarchived,omitempty"`
	// SlotNames are the slots that a warm offer includes, and Slots is their state after a cutover.
	SlotNames []string    `json:"slot_names,omitempty"`
	Slots     *finalSlots `json:"slots,omitempty"`
	// Definition identifies the files that define State.Unit. It is set only in an offer.
	Definition *dbhost.Definition `json:"definition,omitempty"`
	dbhost.CompanionList
}

func (s *server) encodeSpec(out spec) (_ []byte, err error) {
	out.State, out.User = s.state, s.account.Name
	if out.Password, err = s.host.Password(s.partition.Name); err != nil {
		return nil, err
	}
	return json.Marshal(out)
}

func decodeSpec(data []byte) (spec, error) {
	var out spec
	if json.Unmarshal(data, &out) != nil || out.State.number("server_version_num") == 0 {
		return out, errors.New("the source does not use the postgresql driver: configure the store alike on both nodes")
	}
	return out, nil
}

func (s spec) major() int { return s.State.number("server_version_num") / 10000 }

// Offer implements driver.Preflighter.
func (d *Driver) Offer(ctx context.Context, p driver.Partition) (offer driver.Offer, err error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return offer, err
	}
	defer s.disconnect()
	if err := s.discover(ctx); err != nil {
		return offer, err
	}
	if offer.Blockers, err = s.blockers(ctx); err != nil {
		return offer, err
	}
	out := spec{Versions: readVersions(ctx, s.Bin), Protection: s.service().ProtectionOf(ctx, s.process)}
	found, err := s.inspectDatabases(ctx, &out)
	if err != nil {
		return offer, err
	}
	offer.Blockers = append(offer.Blockers, s.offerUnit(ctx, &out)...)
	obstacle, err := s.replicationObstacle(ctx)
	if err != nil {
		return offer, err
	}
	archive, err := s.readArchiveStatus(ctx)
	if err != nil {
		return offer, err
	}
	standby, err := s.standbyProtocol(ctx)
	if err != nil {
		return offer, err
	}
	switch failure := archive.failure(); {
	case archive.hung():
		offer.Blockers = append(offer.Blockers, fmt.Sprintf("%v, and a shutdown would wait for it: fix the archive, "+
			"or end that command and remove what it has written", failure))
	case failure != nil && standby != 0:
		// An outage of the archive must not cost the standby, nor turn a short pause into a long one.
		offer.Blockers = append(offer.Blockers, fmt.Sprintf("%v: fix the archive, or cancel the move and start it "+
			"again to copy files", failure))
	case failure != nil:
		obstacle = cmp.Or(obstacle, failure.Error())
	}
	notes, delay, err := s.thirdParties(ctx)
	if err != nil {
		return offer, err
	}
	offer.Reason = cmp.Or(s.unloggedReason(found.unlogged), obstacle)
	if offer.Warm = offer.Reason == ""; offer.Warm {
		offer.Pause = warmPause + delay
	}
	// A server that is a standby has a blocker, and no position to compare.
	if offer.Warm && len(offer.Blockers) == 0 {
		out.Dependents = s.offerDependents(ctx)
		if out.Snapshot, err = s.takeSnapshot(ctx); err != nil {
			return offer, err
		}
		// A base backup leaves out the WAL, which may be much of the directory.
		if err := s.conn.QueryRow(ctx, `select sum(pg_database_size(oid))::bigint from pg_database`).
			Scan(&offer.Bytes); err != nil {
			return offer, err
		}
	}
	edited, err := s.unloadedEdits(ctx)
	if err != nil {
		return offer, err
	}
	offer.Notes = slices.Concat(notes, s.archiveNotes(archive, offer.Warm), s.localArchiveNotes(archive),
		outgoingNotes(found.outgoing), s.environmentNotes(), s.environmentFileNotes(debianClusters(debianRoot)), edited)
	if offer.Warm && found.unlogged != nil {
		offer.Notes = append(offer.Notes, "a warm move empties the unlogged relations, as the topic allows: "+
			some(found.unlogged))
	}
	if err := s.offerSlots(ctx, &offer, &out); err != nil {
		return offer, err
	}
	offer.Spec, err = s.encodeSpec(out)
	return offer, err
}

func (s *server) archiveNotes(archive archiveStatus, warm bool) []string {
	switch {
	case !archive.enabled:
		return nil
	case !warm:
		return []string{fmt.Sprintf("the archiver (WAL files waiting: %d) continues on the new host", archive.waiting)}
	}
	notes := []string{fmt.Sprintf("the archiver (WAL files waiting: %d) catches up before the freeze, and continues "+
		"on the new host", archive.waiting)}
	if fetchCommands(s.configured()) == nil {
		notes = append(notes, "without restore_command the move cannot see the archive's timelines: set "+
			"restore_command if a restored copy has ever archived there")
	}
	return notes
}

// localArchiveNotes warns if the server archives WAL to a directory that does not move. Unless the hosts share that
// directory, the move splits the archive between them.
func (s *server) localArchiveNotes(archive archiveStatus) []string {
	_, dir := localArchive(s.configured())
	if !archive.enabled || !filepath.IsAbs(dir) || s.moves(dir) {
		return nil
	}
	return []string{fmt.Sprintf("the WAL archive in %s does not move: unless both hosts share that directory, copy "+
		"it to the new host afterwards, or no earlier backup can be recovered past the move", dir)}
}

// unloggedReason explains why unlogged relations need a file move, or returns "".
func (s *server) unloggedReason(relations []string) string {
	if len(relations) == 0 || s.emptiesUnlogged {
		return ""
	}
	topic, _, _ := strings.Cut(s.partition.Name, "/")
	return fmt.Sprintf("%s is unlogged, so only a file move keeps its data (to let unlogged relations arrive empty: "+
		"%s)", relations[0], cmdline.TopicUpdate.With(topic, "--unlogged", "empty"))
}

// unloadedEdits warns of configuration files that are newer than the server's last reload.
func (s *server) unloadedEdits(ctx context.Context) ([]string, error) {
	return column(ctx, s.conn, `
		select format('%s was edited after the last reload: a warm move waits until the settings in it are in effect',
			sourcefile)
		from (select distinct sourcefile from pg_file_settings where sourcefile is not null) files
		where (pg_stat_file(sourcefile, true)).modification > pg_conf_load_time() order by 1`)
}

var nameListFile = regexp.MustCompile(`(?m)^[^#\n]*[ \t,]@([^\s,]+)`)

// blockers lists what prevents a move by any method.
func (s *server) blockers(ctx context.Context) ([]string, error) {
	out, err := column(ctx, s.conn, `
		select $1::text where pg_is_in_recovery()
		union all select format('tablespace %I is outside the data directory: move its contents with '
			'ALTER TABLE ALL IN TABLESPACE, then drop it', spcname)
		from pg_tablespace where pg_tablespace_location(oid) like '/%'
		union all select format('line %s of pg_hba.conf is invalid, so the server could not start again: '
			'see the view pg_hba_file_rules', line_number)
		from pg_hba_file_rules where error is not null and type is null`, errStandby.Error())
	out = append(out, dbhost.Messages(ctx, s.process.CheckSupervisor(), s.findPrograms(ctx), s.checkSpace())...)
	return append(out, s.configBlockers()...), err
}

// configBlockers lists the blockers that need no running server to find.
func (s *server) configBlockers() (out []string) {
	preloaded := splitList(s.Settings["shared_preload_libraries"])
	if dbhost.Exists(s.path("patroni.dynamic.json")) || slices.Contains(preloaded, "repmgr") {
		out = append(out, "the server is managed by Patroni or repmgr: use that tool's switchover instead")
	}
	if s.Settings["synchronous_standby_names"] != "" {
		out = append(out, "commits would wait for standbys that do not follow the move: run "+
			"ALTER SYSTEM SET synchronous_standby_names = '' and reload")
	}
	for _, match := range nameListFile.FindAllSubmatch(s.Files[hbaFile], -1) {
		if s.Unit.Carries(resolve(filepath.Dir(s.Settings["hba_file"]), string(match[1]))) {
			continue
		}
		if !filepath.IsLocal(string(match[1])) || filepath.Dir(s.Settings["hba_file"]) != s.Dir {
			out = append(out, fmt.Sprintf("pg_hba.conf reads names from @%s, which does not move: "+
				"list them in pg_hba.conf itself", match[1]))
		}
	}
	return out
}

// connectableDatabases lists the databases that accept logins. A limit of -2 marks one whose removal was interrupted.
const connectableDatabases = `select datname::text from pg_database where datallowconn and datconnlimit <> -2`

// affectedObjects names the objects of all databases that a move affects.
type affectedObjects struct{ unlogged, outgoing []string }

// inspectDatabases adds the server's host dependencies to out, and returns the unlogged relations and outgoing
// connections of all databases.
func (s *server) inspectDatabases(ctx context.Context, out *spec) (found affectedObjects, err error) {
	if out.Locales, err = column(ctx, s.conn,
		`select datcollate::text from pg_database union select datctype::text from pg_database`); err != nil {
		return found, err
	}
	if err := s.inspectSettings(ctx, out); err != nil {
		return found, err
	}
	names, err := column(ctx, s.conn, connectableDatabases)
	if err != nil {
		return found, err
	}
	var allExtensions, allDictionaries []string
	for _, name := range names {
		conn, err := s.dial(ctx, loginMethod{s.route.endpoint, s.route.login, name})
		if hasCode(err, codeNoDatabase) {
			continue
		}
		if err != nil {
			return found, fmt.Errorf("inspect database %q: %w", name, err)
		}
		var locales, libraries, extensions, dictionaries, unlogged, outgoing []string
		err = conn.QueryRow(ctx, `select
			array(select distinct unnest(array[collcollate::text, collctype::text]) from pg_collation
				where collprovider = 'c'
				and oid in (select refobjid from pg_depend where refclassid = 'pg_collation'::regclass)),
			array(select distinct probin from pg_proc where probin <> ''),
			array(select extname || '--' || extversion from pg_extension),
			array(select dictinitoption from pg_ts_dict where dictinitoption is not null),
			array(select format('%s in database %s', oid::regclass, current_database()) from pg_class
				where relpersistence = 'u' and relkind in ('r', 'S') order by 1),
			array(`+outgoingConnections+`)`).
			Scan(&locales, &libraries, &extensions, &dictionaries, &unlogged, &outgoing)
		closeConn(conn)
		if err != nil {
			return found, fmt.Errorf("inspect database %q: %w", name, err)
		}
		out.Locales = append(out.Locales, locales...)
		out.Libraries = append(out.Libraries, libraries...)
		allExtensions, allDictionaries = append(allExtensions, extensions...), append(allDictionaries, dictionaries...)
		found.unlogged, found.outgoing = append(found.unlogged, unlogged...), append(found.outgoing, outgoing...)
	}
	out.Locales = slices.Compact(slices.Sorted(slices.Values(out.Locales)))
	out.Libraries = slices.Compact(slices.Sorted(slices.Values(out.Libraries)))
	return found, s.addSharedFiles(ctx, &out.Needs, allExtensions, allDictionaries)
}

// replicationObstacle explains why a standby is impossible or would lose something, or returns "".
func (s *server) replicationObstacle(ctx context.Context) (string, error) {
	// A base backup uses two senders. A third one tests the login.
	reasons, err := column(ctx, s.conn, `
		select 'wal_level is minimal' where current_setting('wal_level') = 'minimal'
		union all select 'fsync is off' where current_setting('fsync') = 'off'
		union all select 'archive_mode is always, so a standby would archive duplicates'
		where current_setting('archive_mode') = 'always'
		union all select 'max_replication_slots leaves no slot free'
		where current_setting('max_replication_slots')::int
			<= (select count(*) from pg_replication_slots where not (temporary and starts_with(slot_name, $3)))
		union all select 'max_wal_senders leaves fewer than 3 senders free' where current_setting('max_wal_senders')::int
			< 3 + (select count(*) from pg_stat_replication
				where not starts_with(application_name, $1) and application_name <> $2)`,
		standbyName, backupName, slotPrefix)
	if err != nil || len(reasons) > 0 {
		return strings.Join(reasons, "; "), err
	}
	if _, err = s.findUpstream(ctx); hasCode(err, codeUnauthorized) {
		return fmt.Sprintf(`pg_hba.conf lacks a rule such as "local replication %s peer"`+peerEffect, s.Login), nil
	}
	if reason := cmp.Or(s.unloggedFiles(), s.enclosedArchive()); err != nil || reason != "" {
		return reason, err
	}
	return s.skippedFiles(ctx)
}

// unloggedFiles is unloggedReason for a server that need not be running. It looks for the relations' init forks.
func (s *server) unloggedFiles() string {
	if s.emptiesUnlogged {
		return ""
	}
	if forks := append(s.glob("base/*/*_init"), s.glob("pg_tblspc/*/*/*/*_init")...); len(forks) > 0 {
		return fmt.Sprintf("only a file move keeps the data of an unlogged relation (%s)", forks[0])
	}
	return ""
}

// findUpstream returns an endpoint that accepts the standby's connection. That connection does not use PostgreSQL's
// TLS, because it runs inside the agents' tunnel.
func (s *server) findUpstream(ctx context.Context) (dbhost.Endpoint, error) {
	_, endpoints := s.postmaster()
	var first error
	for _, endpoint := range endpoints {
		r := loginMethod{endpoint: endpoint, login: s.route.login}
		config, err := s.connConfig(r)
		if err != nil {
			return endpoint, err
		}
		config.TLSConfig, config.Fallbacks = nil, nil
		config.RuntimeParams = map[string]string{"replication": "true", "application_name": backupName}
		conn, err := pgconn.ConnectConfig(ctx, &config.Config)
		if err == nil {
			return endpoint, conn.Close(ctx)
		}
		first = cmp.Or(first, connectError(err, r))
	}
	return dbhost.Endpoint{}, cmp.Or(first, errors.New("the server has stopped"))
}
