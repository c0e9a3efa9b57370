package postgresql

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// oldestVersion is the first with idle_session_timeout, which bounds the life of the replication slot.
const oldestVersion = 14

var versionOutput = regexp.MustCompile(`\(PostgreSQL\) (\d+)`)

// installation is a directory of PostgreSQL programs.
type installation struct {
	bin   string
	major int
}

// findInstallation returns the programs of a major version, or the newest if that is zero. A configured directory is
// the only place searched; otherwise the directory in which the server last ran comes first.
func findInstallation(
	ctx context.Context, account dbhost.Account, major int, configured, last string,
) (installation, error) {
	dirs := []string{configured}
	if configured == "" {
		// The patterns are valid, and a program that is not on PATH yields a relative path, which is skipped.
		debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
		redHat, _ := filepath.Glob("/usr/pgsql-*/bin")
		onPath, _ := exec.LookPath("postgres")
		onPath, _ = filepath.EvalSymlinks(onPath)
		dirs = slices.Concat([]string{last, filepath.Dir(onPath)}, debian, redHat, []string{"/usr/local/pgsql/bin"})
	}
	var newest installation
	var failure error
	for _, dir := range dirs {
		if !filepath.IsAbs(dir) || !dbhost.Exists(filepath.Join(dir, "postgres")) {
			continue
		}
		output, err := account.Run(ctx, filepath.Join(dir, "postgres"), "--version")
		failure = cmp.Or(failure, err)
		if match := versionOutput.FindStringSubmatch(output); match != nil {
			found, _ := strconv.Atoi(match[1])
			if found == major {
				return installation{dir, found}, nil
			}
			if found > newest.major {
				newest = installation{dir, found}
			}
		}
	}
	if major == 0 && newest.major > 0 {
		return newest, ctx.Err()
	}
	name := "postgresql"
	if major > 0 {
		name = fmt.Sprintf("postgresql-%d", major)
	}
	return installation{}, cmp.Or(failure, fmt.Errorf("the %s server is not installed: install it, or add "+
		"?bin=/DIRECTORY to the store in agent.stores", name))
}

// Describe implements driver.Driver. The order of strings in indexes depends on the C library and on ICU.
func (d *Driver) Describe(ctx context.Context) (driver.Description, error) {
	return d.description.Get(ctx, func(ctx context.Context) (driver.Description, error) {
		found, err := findInstallation(ctx, dbhost.Self(), 0, d.host.Bin, "")
		if err != nil {
			return driver.Description{}, err
		}
		needs := append([]string{runtime.GOARCH}, readVersions(ctx, found.bin).of(allLibraries)...)
		out := driver.Description{Version: fmt.Sprintf("postgresql %d", found.major), Needs: needs}
		return out, ctx.Err()
	})
}

// findPrograms sets Bin to the programs that match the data directory.
func (s *server) findPrograms(ctx context.Context) error {
	text, err := s.account.ReadFile(s.path("PG_VERSION"))
	if err != nil {
		return fmt.Errorf("%s is not a PostgreSQL data directory: check the path and that its disk is mounted: %w",
			s.partition.Directory, err)
	}
	major, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || major < oldestVersion {
		return fmt.Errorf("the driver needs PostgreSQL %d or later: upgrade the server, or use an exec store",
			oldestVersion)
	}
	return s.usePrograms(ctx, major)
}

func (s *server) usePrograms(ctx context.Context, major int) error {
	found, err := findInstallation(ctx, s.account, major, s.host.Bin, s.Bin)
	if err == nil {
		s.Bin = found.bin
	}
	return err
}

// run runs one of PostgreSQL's programs as the server's user.
func (s *server) run(ctx context.Context, program string, args ...string) (string, error) {
	return s.account.Run(ctx, filepath.Join(s.Bin, program), args...)
}

// controlData is the part of pg_control that the driver needs.
type controlData struct {
	clean      bool // shut down as a primary, with a final checkpoint
	checkpoint uint64
	history    string // system identifier and timeline
	segment    string // the WAL file in which recovery would begin
	nextOID    uint64 // zero if unknown
}

func (s *server) readControl(ctx context.Context) (controlData, error) {
	output, err := s.run(ctx, "pg_controldata", "-D", s.partition.Directory)
	if err != nil {
		return controlData{}, err
	}
	fields := map[string]string{}
	for line := range strings.Lines(output) {
		name, value, _ := strings.Cut(line, ":")
		fields[name] = strings.TrimSpace(value)
	}
	var high, low uint64
	if _, err := fmt.Sscanf(fields["Latest checkpoint location"], "%X/%X", &high, &low); err != nil {
		return controlData{}, fmt.Errorf("pg_controldata printed no checkpoint location: %w", err)
	}
	nextOID, _ := strconv.ParseUint(fields["Latest checkpoint's NextOID"], 10, 32)
	return controlData{
		nextOID:    nextOID,
		clean:      fields["Database cluster state"] == "shut down",
		checkpoint: high<<32 | low,
		history:    fields["Database system identifier"] + "/" + fields["Latest checkpoint's TimeLineID"],
		segment:    fields["Latest checkpoint's REDO WAL file"],
	}, nil
}
