package postgresql

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Unpromoted reports whether the stopped server in dir is still a standby, and so has never accepted a write.
// PostgreSQL durably removes standby.signal before it leaves recovery.
func (*Driver) Unpromoted(dir string) bool { return dbhost.Exists(filepath.Join(dir, standbySignal)) }

// KeepStandby lets Open promote a closed standby even if it was never proven, as in a failover. files is where the
// fence has put it.
func (d *Driver) KeepStandby(p driver.Partition, files string) error {
	defer d.lock(p).mu.Unlock()
	if !dbhost.Exists(filepath.Join(files, dbhost.StateFile)) {
		return nil // an interrupted base backup
	}
	standby := d.Unpromoted(files)
	dir, err := os.Open(files)
	if err != nil {
		return err
	}
	defer dir.Close()
	// The server's user cannot traverse a fenced mount point, but may use a descriptor of the directory inside.
	files = fmt.Sprintf("/proc/self/fd/%d/.", dir.Fd())
	var s state
	account, err := dbhost.LoadState(files, &s)
	if err == nil {
		if standby && s.Phase == syncing {
			s.Phase = proven
		}
		s.KeptAs = p.Name
		err = account.SaveState(files, s)
	}
	if !standby {
		return nil // the directory of an unfinished file move may belong to the agent, and stays as it is
	}
	return err
}

// yieldPort gives a retained copy another port if it starts as another partition and the recorded port is taken, as by
// the replacement of its source. Both servers must run at the same time for an operator to merge their data.
func (s *server) yieldPort(ctx context.Context) error {
	if s.KeptAs == "" || s.KeptAs == s.partition.Name || !errors.Is(s.checkPorts(), syscall.EADDRINUSE) {
		return nil
	}
	port, err := s.host.SparePortFor(s.partition.Name)
	if err != nil {
		return err
	}
	s.Settings["port"] = strconv.Itoa(port)
	return s.rewriteConfig(ctx)
}
