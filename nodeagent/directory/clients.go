package directory

import (
	"cmp"
	"errors"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// sockets returns where the process that serves a partition listens, and who is connected to it.
func (s *Store) sockets(p cluster.PartitionID) (listen.Sockets, error) {
	if _, frozen, err := s.Listeners(p); err != nil || frozen {
		return listen.Sockets{}, cmp.Or(err, errNotServed)
	}
	known := s.slot(p).listeners.Load()
	if known == nil {
		return listen.Sockets{}, errNotServed
	}
	return known.process.Sockets()
}

// CountClients implements extension.DirectoryStore.
func (s *Store) CountClients(p cluster.PartitionID) (local, remote int, err error) {
	sockets, err := s.sockets(p)
	for _, n := range sockets.Local {
		local += n
	}
	for _, n := range sockets.Remote {
		remote += n
	}
	return local, remote, err
}

// clientNotes tells the operator what a move means for the clients of a service. A driver that is external, or locates
// its service itself, writes its own notes.
func (s *Store) clientNotes(p cluster.PartitionID, name string) []string {
	if !s.opts.Starts || s.finder.locates() {
		return nil
	}
	sockets, err := s.sockets(p)
	if err != nil && !errors.Is(err, errNotServed) { // the process in a container may not be found
		return []string{"its addresses and its clients are unknown: " + validText(err)}
	}
	traits := s.opts.hooks().Traits()
	notes := listen.Service{
		Sockets: sockets, Partition: name, Host: s.opts.Host, Mapped: traits.MapsAddresses, Advice: traits.ListenAdvice,
		Kept: keptStatus(p, name).Addresses,
	}.Notes()
	for i, note := range notes {
		// A note may contain the path of a socket, which need not be valid UTF-8.
		notes[i] = strings.ToValidUTF8(note, "?")
	}
	return notes
}
