package postgresql

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// Preflight implements driver.Preflighter.
func (d *Driver) Preflight(ctx context.Context, p driver.Partition, offer driver.Offer) (driver.Plan, error) {
	s := d.newServer(p)
	source, err := decodeSpec(offer.Spec)
	if err == nil {
		err = s.inherit(ctx, source)
	}
	if err != nil {
		return driver.Plan{Warm: true, Blockers: dbhost.Messages(ctx, err)}, ctx.Err()
	}
	unbindable := s.checkAddresses(ctx, source.State)
	problems := slices.Concat([]error{
		s.account.CheckReach(p.Directory),
		unbindable,
		dbhost.CheckMemory(uint64(s.number("shared_buffers")) * uint64(s.number("block_size"))),
		s.checkLogin(source),
	}, s.checkNeeds(ctx, source))
	unitNotes, unitProblems := s.checkUnit(ctx, source)
	if problems = append(problems, unitProblems...); s.Unit != nil {
		problems = append(problems, dbhost.CheckUnitIdle(ctx, s.Unit.Name))
	}
	plan := driver.Plan{Warm: true, Blockers: dbhost.Messages(ctx, problems...)}
	if unbindable == nil {
		plan.Notes = []string{listen.NewAddressesNote(splitList(s.Settings["listen_addresses"]), s.number("port"))}
	}
	plan.Notes = slices.Concat(plan.Notes, source.Needs.Files.Compare(s.account),
		s.host.ProtectionNotes(s.service(), source.Protection), dbhost.SELinuxNotes(p.Directory), unitNotes,
		s.host.DormantNotes(ctx, s.Unit, p.Directory, s.number("port")))
	if s.Unit != nil && s.Settings["unix_socket_directories"] == "" {
		plan.Warm, plan.Reason = false, "a standby in the package's unit needs unix_socket_directories"
	}
	if path := filepath.Join(p.Directory, "lost+found"); dbhost.Exists(path) {
		plan.Warm = false
		plan.Reason = "a base backup needs an empty directory (to fix that on the destination: rmdir " + path + ")"
	}
	if path := s.missingBackupProgram(); path != "" {
		plan.Warm = false
		plan.Reason = "a base backup needs " + path + " (to fix that on the destination: install its package)"
	}
	s.planLibraryMismatch(&plan, source)
	return plan, ctx.Err()
}

// inherit adapts the source's configuration to this host, in memory.
func (s *server) inherit(ctx context.Context, source spec) (err error) {
	if s.account, err = dbhost.Lookup(source.User); err != nil {
		return err
	}
	s.state = source.State
	s.relocate(ctx)
	if err := s.usePrograms(ctx, source.major()); err != nil {
		return err
	}
	return s.noteLibraryMismatch(ctx, source)
}

// checkAddresses verifies that the source's listening addresses may be mapped to this host, and can be bound here.
func (s *server) checkAddresses(ctx context.Context, source state) error {
	_, err := s.host.Rebind(ctx, splitList(source.Settings["listen_addresses"]), source.Addresses, source.Advertised)
	return cmp.Or(err, s.checkPorts())
}

func (s *server) checkLogin(source spec) error {
	password, err := s.host.Password(s.partition.Name)
	wrongPassword := source.Password != "" && password != source.Password
	if err == nil && (wrongPassword || s.host.Login != "" && s.host.Login != s.Login) {
		return errors.New("the driver could not log in after the move: give the store the same login and " +
			"password_file contents on both nodes")
	}
	return err
}

// checkPaths looks for the files outside the data directory that belong to a host and therefore do not move.
func (s *server) checkPaths() (problems []error) {
	for _, name := range tlsFileSettings {
		path := s.Settings[name]
		if s.Settings["ssl"] == "on" && filepath.IsAbs(path) && !s.travels(path) && !s.account.CanRead(path) {
			problems = append(problems, fmt.Errorf("user %s cannot read %s (%s): install that file on this host",
				s.account.Name, path, name))
		}
	}
	logs := s.Settings["log_directory"]
	external := filepath.IsAbs(logs) && !s.travels(logs)
	if s.Settings["logging_collector"] == "on" && external && !s.account.CanWrite(logs) {
		problems = append(problems, fmt.Errorf("log_directory is not writable: install -d -o %s %s",
			s.account.Name, logs))
	}
	return problems
}

func (s *server) checkLibraries(ctx context.Context, libraries []string) (problems []error) {
	libdir, err := s.installedDir(ctx, "--pkglibdir", "plpgsql.so", "../lib", "../lib/postgresql", "../lib64/pgsql")
	if err != nil {
		return []error{err}
	}
	present := func(path string) bool {
		path = strings.Replace(path, "$libdir", libdir, 1)
		return s.account.CanRead(path) || s.account.CanRead(path+".so")
	}
	for _, library := range libraries {
		candidates := []string{library}
		for _, dir := range filepath.SplitList(s.Settings["dynamic_library_path"]) {
			candidates = append(candidates, filepath.Join(dir, strings.TrimPrefix(library, "$libdir/")))
		}
		if !slices.ContainsFunc(candidates, present) {
			problems = append(problems, fmt.Errorf("library %s is missing: install the extension's package", library))
		}
	}
	return problems
}

// checkConfig has this host's server parse the configuration, and load each locale, in a scratch directory.
func (s *server) checkConfig(ctx context.Context, locales []string) (problems []error) {
	scratch, err := s.account.MakeRunDir(rand.Text())
	if err != nil {
		return []error{err}
	}
	defer dbhost.RemoveRunDir(scratch)
	if err := s.account.WriteFile(filepath.Join(scratch, mainFile), nil); err != nil {
		return []error{err}
	}
	for _, locale := range locales {
		if _, err := s.run(ctx, "postgres", "-C", "port", "-D", scratch, "-c", "lc_time="+locale); err != nil {
			problems = append(problems, fmt.Errorf("locale %s is missing: add it to /etc/locale.gen and run locale-gen",
				locale))
		}
	}
	if err = s.writeConfig(scratch, s.portable(ctx).Files); err == nil {
		_, err = s.run(ctx, "postgres", "-C", "port", "-D", scratch)
	}
	if err != nil {
		detail := strings.ReplaceAll(err.Error(), scratch+"/", "")
		problems = append(problems, errors.New("the source's configuration does not work on this host: "+detail))
	}
	return problems
}
