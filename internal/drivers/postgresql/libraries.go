package postgresql

import (
	"context"
	"debug/elf"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// The order and the case of strings depend on the C library and on ICU, so another version of either can silently
// invalidate an index. This file detects a move between versions; docs/internals/postgresql.md describes its checks.

// libraries is a set of collation libraries: the C library and ICU.
type libraries uint8

const (
	libc libraries = 1 << iota
	icu
	allLibraries = libc | icu
)

func (l libraries) String() string {
	return [...]string{"no library", "glibc", "ICU", "glibc and ICU"}[l&allLibraries]
}

// versions are those of an installation's libraries, such as "glibc 2.36" and "ICU 72". An absent one is empty.
type versions struct {
	Libc string `json:"libc,omitempty"`
	ICU  string `json:"icu,omitempty"`
}

func readVersions(ctx context.Context, bin string) *versions {
	var out versions
	out.Libc, _ = dbhost.Self().Run(ctx, "getconf", "GNU_LIBC_VERSION") // other C libraries have no such variable
	if binary, err := elf.Open(filepath.Join(bin, "postgres")); err == nil {
		defer binary.Close()
		imported, _ := binary.ImportedLibraries() // a static binary has none
		for _, library := range imported {
			if version, ok := strings.CutPrefix(library, "libicui18n.so."); ok {
				out.ICU = "ICU " + version
			}
		}
	}
	return &out
}

// of returns the version strings of the libraries in l, omitting unknown versions.
func (v versions) of(l libraries) (out []string) {
	if l&libc != 0 && v.Libc != "" {
		out = append(out, v.Libc)
	}
	if l&icu != 0 && v.ICU != "" {
		out = append(out, v.ICU)
	}
	return out
}

// WarmFits implements contract.Libraries. It keeps the libraries' names, because a standby cannot run without them.
func (*Driver) WarmFits(fits string) string {
	parts := strings.Split(fits, ", ")
	for i, part := range parts {
		if name, _, _ := strings.Cut(part, " "); name == "glibc" || name == "ICU" {
			parts[i] = name
		}
	}
	return strings.Join(parts, ", ")
}

// mismatch is how the libraries differ between the hosts of a move. The zero value means that they do not.
type libraryMismatch struct {
	changed  libraries
	from, to versions
}

func (c libraryMismatch) String() string {
	return fmt.Sprintf("from %s to %s", strings.Join(c.from.of(c.changed), " and "),
		strings.Join(c.to.of(c.changed), " and "))
}

// collationChange is the durable record of a move to other collation libraries. The record moves with the data until
// the index checks and the operator's steps are done.
type collationChange struct {
	Changed libraries `json:"changed,omitempty"`
	// Since is the first transaction ID after the promotion. Later objects were built with the new libraries.
	Since uint32 `json:"since,omitempty"`
	// Passed means that the check after the flip has passed, and only the recorded collation versions are outdated.
	Passed bool `json:"passed,omitempty"`
}

// noteLibraryMismatch compares this host's libraries with the source's. An older source does not report them, and the
// controllers let it move only to an equal host.
func (s *server) noteLibraryMismatch(ctx context.Context, source spec) error {
	if source.Versions == nil {
		return nil
	}
	c := libraryMismatch{from: *source.Versions, to: *readVersions(ctx, s.Bin)}
	if c.from.Libc != c.to.Libc {
		c.changed |= libc
	}
	if c.from.ICU != c.to.ICU {
		c.changed |= icu
	}
	if s.mismatch = c; c.changed != 0 {
		s.Collation = collationChange{Changed: s.Collation.Changed | c.changed}
	}
	return ctx.Err()
}

// RequiresWarm implements contract.Libraries.
func (d *Driver) RequiresWarm(ctx context.Context, p driver.Partition, offer driver.Offer) (string, error) {
	source, err := decodeSpec(offer.Spec)
	if err != nil {
		return "", err
	}
	s := d.newServer(p)
	if err := s.inherit(ctx, source); err != nil || s.mismatch.changed == 0 {
		return "", err
	}
	return fmt.Sprintf("only a warm move can go %s, because its standby checks the indexes", s.mismatch), nil
}

// planLibraryMismatch adds the notes and blockers of a move to other collation libraries, based on the source's
// catalogs. Compare reads the catalogs again on the standby.
func (s *server) planLibraryMismatch(plan *driver.Plan, source spec) {
	c, found := s.mismatch, source.Dependents
	if c.changed == 0 || source.Snapshot == nil {
		return
	}
	note := fmt.Sprintf("the move goes %s: ", c)
	switch {
	case found == nil:
		note += "the standby will find the objects that depend on the changed libraries, and check them " +
			"before the freeze"
	case found.count(c.changed) > 0:
		note += fmt.Sprintf("the standby checks %s with amcheck before the freeze, which reads their tables",
			countIndexes(found.count(c.changed)))
	default:
		note += "no B-tree index depends on the changed libraries"
	}
	plan.Notes = append(plan.Notes, note+"; the check is repeated after the flip, and cluster status shows the result",
		"a physical standby of this server must be rebuilt on the new operating system: with the old "+
			c.changed.String()+", it would return wrong results from the indexes that the new host writes")
	if found != nil {
		plan.Blockers = append(plan.Blockers, describeObstacles(found.Obstacles, c.changed)...)
	}
}
