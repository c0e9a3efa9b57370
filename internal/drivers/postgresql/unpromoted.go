package postgresql

import (
	"path/filepath"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Unpromoted reports whether the stopped server in dir is still a standby, and so has never accepted a write.
// PostgreSQL durably removes standby.signal before it leaves recovery.
func (*Driver) Unpromoted(dir string) bool { return dbhost.Exists(filepath.Join(dir, standbySignal)) }
