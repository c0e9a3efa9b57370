package dbaudit

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
)

var (
	// temporaryInRedis matches the files into which a server writes a snapshot or a rewrite before it renames them.
	temporaryInRedis = regexp.MustCompile(`^temp-(\d+(\.\d+)?\.rdb|rewriteaof-(bg-)?\d+\.aof)$`)
	processID        = regexp.MustCompile(`^\d+\n?$`)
)

// redisFiles are the settings that name a server's data.
type redisFiles struct {
	Snapshot   string `json:"dbfilename"`
	AppendOnly string `json:"appendonly"`
	LogDir     string `json:"appenddirname"`
	LogName    string `json:"appendfilename"`
	Users      string `json:"aclfile"`
}

// redisReport holds fields of INFO, from just after the destination's server has loaded its data.
type redisReport struct {
	Loaded   uint64 `json:"rdb_last_load_keys_loaded,string"`
	Expired  uint64 `json:"rdb_last_load_keys_expired,string"`
	LogBytes int64  `json:"aof_current_size,string"`
	Rewrites uint64 `json:"aof_rewrites,string"`
}

// Redis audits the file move of a Redis or Valkey directory. The report is a JSON object with the fields of INFO.
func Redis(ctx context.Context, files contract.FrozenFiles) ([]driver.Difference, error) {
	named, err := readRedisFiles(files.Dir)
	if err != nil {
		return nil, err
	}
	found, err := auditOmitted(files, func(path string, info fs.FileInfo) bool {
		top, _, _ := strings.Cut(path, "/")
		switch {
		case slices.Contains([]string{named.Snapshot, named.LogDir, named.LogName, filepath.Base(named.Users)}, top):
			return false
		case !info.Mode().IsRegular():
			return strings.HasSuffix(path, ".sock") // a link to the server's socket
		case strings.HasSuffix(path, ".pid"):
			text, _ := readStart(filepath.Join(files.Dir, path), 32) // an unreadable file is not dispensable
			return len(text) < 32 && processID.Match(text)
		}
		return temporaryInRedis.MatchString(path)
	})
	var report redisReport
	if err != nil || json.Unmarshal([]byte(files.Report), &report) != nil {
		return found, err
	}
	unloaded, err := auditLoad(ctx, files.Dir, named, report)
	return append(found, unloaded...), err
}

// readRedisFiles reads the settings that the driver has recorded from CONFIG GET.
func readRedisFiles(dir string) (redisFiles, error) {
	var state struct{ Settings redisFiles }
	text, err := readStart(filepath.Join(dir, "naradctl-plane.json"), 16<<20)
	if err == nil {
		err = json.Unmarshal(text, &state)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	s := state.Settings
	s.Snapshot, s.LogDir = cmp.Or(s.Snapshot, "dump.rdb"), cmp.Or(s.LogDir, "appendonlydir")
	s.LogName = cmp.Or(s.LogName, "appendonly.aof")
	return s, err
}

// auditLoad compares what the destination has loaded with the files that the source's server would load.
func auditLoad(ctx context.Context, dir string, named redisFiles, report redisReport) ([]driver.Difference, error) {
	var found []driver.Difference
	snapshot := named.Snapshot
	if named.AppendOnly == "yes" {
		base, logBytes, err := measureAOF(ctx, dir, named)
		if err != nil {
			return nil, err
		}
		if report.Rewrites == 0 && report.LogBytes < logBytes {
			found = append(found, driver.Difference{Item: named.LogDir, Detail: fmt.Sprintf(
				"holds %d bytes on the source, but the destination has loaded only %d", logBytes, report.LogBytes)})
		}
		snapshot = base
	}
	if snapshot != "" && report.Loaded+report.Expired == 0 && HasKeys(filepath.Join(dir, snapshot)) {
		found = append(found, driver.Difference{
			Item: snapshot, Detail: "holds keys on the source, but the destination has loaded none",
		})
	}
	return found, nil
}
