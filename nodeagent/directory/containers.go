package directory

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// A service in containers may have no file open, and a shell in its directory is no part of it. The agent therefore
// asks a driver that can locate its service, and searches the host's processes only for other drivers.

// locates reports whether the driver finds its services itself.
func (o *Options) locates() bool { return o.extras().Containers != nil }

// servers returns the processes that serve dir.
func (o *Options) servers(dir string) ([]openfiles.Process, error) {
	return o.find(dir, openfiles.Servers)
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
