package directory

import (
	"errors"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/destroy"
)

// reportName holds what a database has said about the files of a file move, for the audit. It is not fsynced, because
// clients are waiting. Without it, the audit only compares the files.
const reportName = "report"

// saveReport stores the driver's report on a copy that has not been served yet. The first report counts, because the
// server has changed the files since.
func (s *Store) saveReport(sl *slot, r record) {
	audit, path := s.opts.extras().FileAudit, filepath.Join(sl.activeDir(), reportName)
	if audit == nil || r.Arrival != arrivedRead || r.Files != nil || exists(path) {
		return
	}
	report := audit.Report(sl.partition(r))
	if report == "" {
		return
	}
	f, err := destroy.Create(path, 0o600, ownMetadata)
	if err == nil {
		_, err = f.WriteString(report)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		s.log.Warn("cannot record the server's report for the audit", zap.String("partition", r.Name), zap.Error(err))
	}
}
