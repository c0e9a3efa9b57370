package directory

import (
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// A service in containers may have no file open, and a shell in its directory is no part of it. The agent therefore
// asks a driver that can locate its service, and searches the host's processes only for other drivers.

// locates reports whether the driver finds its services itself.
func (o *Options) locates() bool { return o.extras().Containers != nil }

// servers returns the processes that serve dir.
func (o *Options) servers(dir string) ([]openfiles.Process, error) {
	return o.findWhole(dir, o.hostServers)
}

// hostServers is openfiles.Servers without the other servers that share dir. Routes must not lead to such a server,
// and it must not hide the exit of the partition's own.
func (o *Options) hostServers(dir string) ([]openfiles.Process, error) {
	found, err := openfiles.Servers(dir)
	return o.withoutOtherServers(dir, found), err
}

func (o *Options) withoutOtherServers(dir string, found []openfiles.Process) []openfiles.Process {
	isOther := o.extras().IsOtherServer
	return slices.DeleteFunc(found, func(p openfiles.Process) bool { return isOther != nil && isOther(dir, p.PID) })
}

// findWhole is find, except that a service which has only partly returned after an outage counts as not running.
func (o *Options) findWhole(dir string, search func(string) ([]openfiles.Process, error)) ([]openfiles.Process, error) {
	if !o.locates() {
		return search(dir)
	}
	running, err := o.extras().Containers.Locate(dir)
	if running.Incomplete {
		return nil, err
	}
	return running.Processes, err
}

// searchPause returns the delay after a search that has failed. An engine that is restarting soon answers again.
func (o *Options) searchPause() time.Duration {
	if o.locates() {
		return probeTimeout
	}
	return searchAgain
}

// located returns what the driver knows about the containers in dir, or the zero value.
func (o *Options) located(dir string) (running contract.Running) {
	if o.locates() {
		running, _ = o.extras().Containers.Locate(dir) // the start reports an engine that does not answer
	}
	return running
}

// noteTakenDown records and reports whether a partition's containers are left to a user who may be replacing them. The
// caller holds sl.structure.
func (v *supervisor) noteTakenDown(sl *slot, r record) bool {
	running := v.opts.located(sl.files(r).data)
	takenDown := time.Now().Before(running.LeftAloneUntil)
	if sl.service.leftAlone && !takenDown && len(running.Processes) > 0 {
		sl.service.exits = 0 // the user has started the containers again
	}
	sl.service.leftAlone = takenDown
	return takenDown
}

// noLongerLeftAlone reports once that a postponed restart is due or needless, so that it need not wait for the agent's
// backoff. The caller holds sl.structure.
func (v *supervisor) noLongerLeftAlone(sl *slot) bool {
	r, _ := sl.active()
	return sl.service.leftAlone && r != nil && !v.noteTakenDown(sl, *r)
}

// users returns the processes that may hold data of dir.
func (o *Options) users(dir string) ([]openfiles.Process, error) {
	return o.find(dir, openfiles.Processes)
}

// find returns the processes that the driver locates in dir, or else those that search finds.
func (o *Options) find(dir string, search func(string) ([]openfiles.Process, error)) ([]openfiles.Process, error) {
	if !o.locates() {
		return search(dir)
	}
	running, err := o.extras().Containers.Locate(dir)
	return running.Processes, err
}

// nameServer describes the service in dir without its workers. It returns "" if it finds none.
func (o *Options) nameServer(dir string) string {
	if o.locates() {
		if running, err := o.extras().Containers.Locate(dir); err == nil {
			return running.Name
		}
	}
	if servers, _ := openfiles.Servers(dir); len(servers) > 0 {
		return servers[0].String()
	}
	return ""
}

// keepsLinks reports whether dir holds a container's data, whose symbolic links mean nothing on the host and are copied
// as they are. A service that does not run cannot show that, so its store's numeric owners must suffice.
func (s *Store) keepsLinks(dir string, runs bool) bool {
	if numeric := s.opts.hooks().NumericOwners(); !numeric || !runs {
		return numeric
	}
	writers, readers := openfiles.Sharers(dir)
	return len(writers)+len(readers) > 0
}

// KeepsPath implements extension.DirectoryStore.
func (s *Store) KeepsPath() bool { return s.opts.hooks().Traits().KeepsPath }

// StopWarning implements extension.DirectoryStore.
func (s *Store) StopWarning(p cluster.PartitionID) string {
	if r, _ := s.slot(p).active(); r != nil {
		return r.StopWarning
	}
	return ""
}
