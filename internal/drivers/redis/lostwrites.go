package redis

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

var errLostWrites = errors.New("the server has restarted since its freeze, and must not overwrite the standby")

// noteFreezeSurvival sets LostWrites if the frozen process has exited, unless that process synced every write. info is
// the INFO of the server that runs now, or nil. Call noteFreezeSurvival before leaving the phase paused.
func (s *server) noteFreezeSurvival(info settings) {
	survived := info != nil && info["run_id"] == s.Freeze.Run
	synced := s.existingAOF() != "" && s.syncsEveryWrite()
	s.LostWrites = s.LostWrites || !survived && !synced
}

// LostWrites reports whether the open server may lack writes, because it exited during the latest move's freeze.
func (d *Driver) LostWrites(p driver.Partition) (bool, error) {
	defer d.lock(p).mu.Unlock()
	s := d.newServer(p)
	err := s.loadState()
	return s.LostWrites, err
}

// KeepStandby syncs the files of a closed standby, and lets Open promote them even if they were never proven. files is
// where the fence has put them.
func (d *Driver) KeepStandby(p driver.Partition, files string) error {
	defer d.lock(p).mu.Unlock()
	err := d.withFenced(p, files, func(s *server) error {
		if s.Settings == nil {
			return nil
		}
		if s.Phase == syncing {
			if err := s.syncAOF(); err != nil && !dbhost.Absent(err) {
				return err
			}
			s.Phase = proven
		}
		s.KeptAs = p.Name
		return s.save()
	})
	if errors.Is(err, fs.ErrPermission) {
		return nil // the directory of an unfinished file move belongs to the agent
	}
	return err
}

// yieldPorts gives a retained copy other ports if it starts as another partition and the recorded ports are taken, as
// by the replacement of its source. Both servers must run at the same time for an operator to merge their data.
func (s *server) yieldPorts() error {
	if s.KeptAs == "" || s.KeptAs == s.partition.Name || !errors.Is(s.checkPorts(), syscall.EADDRINUSE) {
		return nil
	}
	var chosen []int
	for _, name := range []string{"port", "tls-port"} {
		if s.Settings.number(name) == 0 {
			continue
		}
		port, err := s.host.SparePortFor(s.partition.Name, chosen...)
		if err != nil {
			return err
		}
		s.Settings[name], chosen = strconv.Itoa(port), append(chosen, port)
	}
	return nil
}

// RestoreWarnings warns of a backup without a state file. Only that file records the port and the passwords.
func (d *Driver) RestoreWarnings(p driver.Partition) []string {
	port, err := d.host.PortFor(p.Name)
	if err != nil || dbhost.Exists(filepath.Join(p.Directory, dbhost.StateFile)) {
		return nil
	}
	return []string{fmt.Sprintf("without %s the server gets port %d, the store's password and default settings; to "+
		"keep yours, restore that file too, or start Redis on the directory with your configuration before the "+
		"replacement", dbhost.StateFile, port)}
}

// OlderDestination explains why a destination of an older release must copy files, or returns "". It would delete its
// standby even if the source had crashed in the freeze.
func (*Driver) OlderDestination(offer driver.Offer) string {
	if source, err := decodeSpec(offer.Spec); err != nil || source.State.syncsEveryWrite() {
		return ""
	}
	return "a crash in the freeze could lose writes that are only in memory: upgrade the destination's agent"
}

func (s *state) syncsEveryWrite() bool {
	return s.Settings["appendonly"] == "yes" && s.Settings["appendfsync"] == "always" &&
		s.Settings["no-appendfsync-on-rewrite"] != "yes"
}
