package redis

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

var (
	// temporaryName matches the unfinished snapshots and rewrites of a server.
	temporaryName = regexp.MustCompile(`^temp-((\d{10}\.)?\d{1,7}\.rdb|rewriteaof-(bg-)?\d+\.aof)$`)
	// aofSuffix and logSuffix follow the configured names of the append-only file and of the log.
	aofSuffix = regexp.MustCompile(`^(\.manifest|\.incr|\.\d+\.(base\.rdb|base\.aof|incr\.aof))?$`)
	logSuffix = regexp.MustCompile(`^([.-]\d+(\.gz)?)?$`)
	processID = regexp.MustCompile(`^\d{1,7}\n?$`)
)

// FileRules implements contract.Tenancy.
func (d *Driver) FileRules(p driver.Partition, files string) contract.FileRules {
	recorded := state{}
	// Without a readable state only Redis's default names count as the server's, so that more files are retained.
	_ = d.withFenced(p, files, func(s *server) error {
		recorded = s.state
		return nil
	})
	recorded.fenced = ""
	return contract.FileRules{
		Foreign: func(path string) bool {
			driverFile := dbhost.IsUnfinishedWrite(path) || d.OwnsFile(path) && !strings.HasPrefix(path, ".")
			return !driverFile && !recorded.owns(path) && !isPIDFile(files, path)
		},
		Omitted: driver.Files{Omitted: omittable()}.IsOmitted, Standby: recorded.isStandby(),
	}
}

// owns reports whether the server writes or reads the file at a relative path.
func (s *state) owns(relative string) bool {
	path := s.resolve(relative)
	extends := func(name string, suffix *regexp.Regexp) bool {
		rest, ok := strings.CutPrefix(path, name)
		return ok && name != "" && suffix.MatchString(rest)
	}
	named := []string{s.dump(), s.Config, s.path("aclfile"), s.resolve(partialDump)}
	for name := range s.Settings {
		if strings.HasPrefix(name, "tls-") && strings.HasSuffix(name, "-file") {
			named = append(named, s.path(name))
		}
	}
	// If the server keeps no append-only file, one with the default name is another server's, or an operator's.
	usesAOF := s.Settings["appendonly"] != "no" || s.Undo["appendonly"] != ""
	isAOF := path == s.aofDir() || extends(filepath.Join(s.aofDir(), s.aofName()), aofSuffix) ||
		extends(filepath.Join(s.aofDir(), "temp-"+s.aofName()), aofSuffix)
	return slices.Contains(named, path) || usesAOF && isAOF || temporaryName.MatchString(relative) ||
		extends(s.path("logfile"), logSuffix)
}

// isPIDFile reports whether path, relative to dir, is a .pid file that holds a process ID. The content decides, because
// the state does not record the pidfile setting.
func isPIDFile(dir, path string) bool {
	if filepath.Ext(path) != ".pid" {
		return false
	}
	f, _, err := fstree.OpenRegularBelow(dir, path)
	if err != nil {
		return false
	}
	defer f.Close()
	var head [16]byte
	n, _ := f.ReadAt(head[:], 0) // the file is expected to be shorter
	return processID.Match(head[:n])
}
