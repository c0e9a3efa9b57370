package postgresql

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/listen"
)

// environmentFileNotes names the variables that pg_ctlcluster gives the server, and a transient unit does not.
func (s *server) environmentFileNotes(clusters []debianCluster) []string {
	c, ok := s.ownCluster(clusters)
	if !ok || s.Unit != nil {
		return nil
	}
	path := filepath.Join(c.confDir, "environment")
	text, _ := s.account.ReadFile(path) // the file is optional
	names := slices.Sorted(maps.Keys(effective(text)))
	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%sthe server loses the variables in %s (%s): set those that you need with "+
		"Environment= in a drop-in in %s on the new host",
		listen.WarningPrefix, path, strings.ToUpper(strings.Join(names, ", ")), s.service().DropInDir())}
}
