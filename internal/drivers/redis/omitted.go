package redis

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// copiedNote holds the omittable patterns that match a server's data, one per line. It is normally absent.
const copiedNote = "copied-patterns"

// omittable returns the patterns of the files that a file move need not copy.
func omittable() []string {
	const digit, maxPIDDigits, timeDigits = "[0-9]", 7, 10
	temporary := []string{
		"temp-rewriteaof-*.aof", partialDump,
		"temp-" + strings.Repeat(digit, timeDigits) + "." + digit + "*.rdb", // a replica's download
	}
	for n := 1; n <= maxPIDDigits; n++ {
		temporary = append(temporary, "temp-"+strings.Repeat(digit, n)+".rdb")
	}
	patterns := []string{"*.sock", "*.pid", dbhost.TempFiles, dbhost.LogFile}
	for _, pattern := range temporary {
		patterns = append(patterns, dbhost.AtTop(pattern))
	}
	return patterns
}

// omitted returns the omittable patterns that match nothing which the server's configuration names as data.
func (d *Driver) omitted(p driver.Partition) ([]string, error) {
	noted := d.host.Note(p.Directory, copiedNote) // the state is out of reach while the directory is fenced
	copied := strings.Fields(noted)
	var err error
	if s := d.newServer(p); s.loadState() == nil {
		copied = slices.DeleteFunc(omittable(), func(pattern string) bool {
			return !slices.ContainsFunc(s.dataPaths(), driver.Files{Omitted: []string{pattern}}.IsOmitted)
		})
		if note := strings.Join(copied, "\n"); note != noted {
			err = d.host.SetNote(p.Directory, copiedNote, note)
		}
	}
	return slices.DeleteFunc(omittable(), func(pattern string) bool { return slices.Contains(copied, pattern) }), err
}

// dataPaths returns the files that the configuration names, relative to the data directory. The manifest stands for
// all parts of the append-only file.
func (s *state) dataPaths() (paths []string) {
	for _, path := range []string{s.dump(), s.path("aclfile"), s.resolve(s.aofName()), s.manifest()} {
		if relative, err := filepath.Rel(s.resolve("."), path); err == nil && filepath.IsLocal(relative) {
			paths = append(paths, relative)
		}
	}
	return paths
}
