package postgresql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// debianRoot has a directory VERSION/NAME with the configuration of each cluster that Debian's tools manage.
const debianRoot = "/etc/postgresql"

// firstUserOID is the lowest OID of an object that initdb did not create.
const firstUserOID = 16384

type debianCluster struct {
	version, name string
	dataDir       string
	port          int
	pidFile       string
	// confDir holds the configuration, and belongs to owner.
	confDir string
	owner   dbhost.Account
}

func (c debianCluster) String() string { return c.version + "/" + c.name }

func (c debianCluster) unit() string { return "postgresql@" + c.version + "-" + c.name + ".service" }

var debianName = regexp.MustCompile(`^\d+/\w[\w.-]*$`)

// debianClusters lists the clusters below root whose configuration is readable.
func debianClusters(root string) (clusters []debianCluster) {
	files, _ := filepath.Glob(filepath.Join(root, "*", "*", mainFile)) // Glob fails only on a bad pattern
	for _, file := range files {
		id := strings.TrimPrefix(filepath.Dir(file), root+"/")
		owner, err := dbhost.Owner(filepath.Dir(file))
		if err != nil || !debianName.MatchString(id) {
			continue
		}
		text, err := flatten(owner, file, 0)
		if values := effective(text); err == nil && filepath.IsAbs(values["data_directory"]) {
			c := debianCluster{confDir: filepath.Dir(file), owner: owner, pidFile: values["external_pid_file"]}
			c.dataDir = filepath.Clean(values["data_directory"])
			c.version, c.name, _ = strings.Cut(id, "/")
			c.port, _ = strconv.Atoi(cmp.Or(values["port"], "5432"))
			clusters = append(clusters, c)
		}
	}
	return clusters
}

// Servers returns the process IDs of the host's servers, by data directory.
func (*Driver) Servers() (map[string]int, error) { return Program.RunningPIDs() }

// Vacate returns the steps that free a directory and ports from Debian's clusters. It advises dropping only a cluster
// that is proven unused.
func (d *Driver) Vacate(ctx context.Context, p driver.Partition, ports []int) []hostcmd.Step {
	return d.vacate(ctx, debianClusters(debianRoot), p, ports)
}

func (d *Driver) vacate(
	ctx context.Context, clusters []debianCluster, p driver.Partition, ports []int,
) (steps []hostcmd.Step) {
	for _, c := range clusters {
		inTheWay := c.dataDir == p.Directory || slices.Contains(ports, c.port)
		if !inTheWay || !dbhost.Exists(filepath.Join(c.dataDir, "PG_VERSION")) ||
			dbhost.Exists(filepath.Join(c.dataDir, dbhost.StateFile)) {
			continue
		}
		guard, err := sameCluster(c.dataDir)
		if err == nil {
			err = d.checkUnused(ctx, driver.Partition{Name: p.Name, Directory: c.dataDir})
		}
		if err != nil {
			steps = append(steps, hostcmd.Step{Reason: fmt.Sprintf(
				"Debian's cluster %s (port %d, %s) is in the way, and may be in use: %v", c, c.port, c.dataDir, err)})
			continue
		}
		if d.host.Systemd { // pg_dropcluster would also stop the units that require the cluster
			guard = cmdline.All(guard, dbhost.StopOnly(c.unit()))
		}
		steps = append(steps, hostcmd.Step{
			Reason: fmt.Sprintf("Debian's empty cluster %s (port %d, %s) is in the way", c, c.port, c.dataDir),
			Command: cmdline.All(guard, hostcmd.Root("pg_dropcluster", "--stop", c.version, c.name).
				Having(cmdline.LosesData)),
			Effect: "stops that cluster and deletes it, with its configuration and anything stored in it from now on",
		})
	}
	return steps
}

// sameCluster returns a command that fails once another cluster is in a directory: an operator may repeat a drop after
// the data has moved there. The system identifier would not do, because hosts that were cloned from an image share it.
func sameCluster(dir string) (cmdline.Command, error) {
	var st unix.Stat_t
	file := filepath.Join(dir, "PG_VERSION")
	err := unix.Lstat(file, &st)
	return hostcmd.Prints(hostcmd.Root("stat", "-c", "%i.%Z", file), fmt.Sprintf("%d.%d", st.Ino, st.Ctim.Sec)), err
}

// checkUnused returns nil only if a cluster has no database, role, table or other object of a user.
func (d *Driver) checkUnused(ctx context.Context, p driver.Partition) error {
	s, err := d.load(p)
	if err == nil {
		err = s.findPrograms(ctx)
	}
	if err != nil {
		return err
	}
	if s.running() {
		return s.checkCatalogsEmpty(ctx)
	}
	control, err := s.readControl(ctx)
	switch {
	case err != nil:
		return err
	case !control.clean:
		return errors.New("it is a standby, or was not shut down cleanly")
	case control.nextOID == 0 || control.nextOID > firstUserOID: // ANALYZE assigns OIDs too
		return errors.New("it is stopped, so its content cannot be checked: start it, and try again")
	}
	return nil
}

// checkCatalogsEmpty refuses a server that has clients or objects of a user, or that replicates.
func (s *server) checkCatalogsEmpty(ctx context.Context) error {
	if err := s.connect(ctx); err != nil {
		return err
	}
	defer s.disconnect()
	var busy bool
	var databases []string
	err := s.conn.QueryRow(ctx, `select pg_is_in_recovery() or exists (select from pg_replication_slots)
		or exists (select from pg_stat_activity where backend_type in ('client backend', 'walsender')
			and application_name <> 'naradctl-plane'),
		array(select datname::text from pg_database where datallowconn)`).Scan(&busy, &databases)
	if err != nil || busy {
		return cmp.Or(err, errors.New("it has clients, or takes part in replication"))
	}
	for _, name := range databases {
		if used, err := s.hasUserObjects(ctx, name); err != nil || used {
			return cmp.Or(err, errors.New("databases, roles or tables were created in it"))
		}
	}
	return nil
}

// hasUserObjects examines one database and the shared catalogs. pg_depend covers the objects that are in a schema.
func (s *server) hasUserObjects(ctx context.Context, database string) (used bool, err error) {
	r := s.route
	r.database = database
	conn, err := s.dial(ctx, r)
	if err != nil {
		return false, err
	}
	defer closeConn(conn)
	err = conn.QueryRow(ctx, fmt.Sprintf(`select exists (select from pg_largeobject_metadata) or exists (select from (
		select oid from pg_database union all select oid from pg_authid union all select oid from pg_tablespace
		union all select oid from pg_subscription union all select oid from pg_namespace
		union all select oid from pg_class union all select objid from pg_depend) objects where oid >= %d)`,
		firstUserOID)).Scan(&used)
	return used, err
}
