package redis

import (
	"context"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Redis does not lock its directory, and Debian's instances share one by default. The working directory alone therefore
// does not show that a process is the partition's server.

// match is the strength of the evidence that a process is the partition's server.
type match int

const (
	stranger match = iota
	// sameData means that the process uses the recorded data files, or that nothing shows it to be another server.
	sameData
	sameAddress
	sameUnit
	sameProcess
)

// identifyTimeout bounds the questions about an unknown server, which may hang.
const identifyTimeout = 2 * time.Second

// selector implements dbhost.Selector.
type selector struct {
	*server
	least match
}

// program returns a Program that finds only the partition's own processes, ignoring matches weaker than least.
func (s *server) program(least match) dbhost.Program {
	own := Program
	own.Selector = selector{s, least}
	return own
}

// SelectServers returns the candidates with the strongest evidence.
func (s selector) SelectServers(candidates []dbhost.Process) (selected []dbhost.Process) {
	best := s.least
	for _, p := range candidates {
		if found := s.identify(p); found > best {
			best, selected = found, []dbhost.Process{p}
		} else if found == best {
			selected = append(selected, p)
		}
	}
	if best == sameData {
		return slices.DeleteFunc(selected, s.hasOwnUnitOrData)
	}
	if s.running() || len(selected) == 1 {
		rest := slices.DeleteFunc(candidates, func(p dbhost.Process) bool { return slices.Contains(selected, p) })
		s.memory.strangers.Store(&rest)
	}
	return selected
}

// isOtherServer implements contract.Extras.IsOtherServer.
func (d *Driver) isOtherServer(dir string, pid int) bool {
	if known := d.instances.Get(dir).known.Load(); known != nil && known.process.PID == pid {
		return false
	}
	s, err := d.load(driver.Partition{Directory: dir})
	if err != nil || s.process.PID == pid {
		return false
	}
	servers, _ := Program.Servers() // the caller has just listed the processes
	return slices.ContainsFunc(servers, func(p dbhost.Process) bool { return p.PID == pid })
}

// identify contacts neither the process nor systemd, because clients may be waiting. A result of sameData still needs
// the check of hasOwnUnitOrData.
func (s *server) identify(p dbhost.Process) match {
	strangers := s.memory.strangers.Load()
	switch {
	case p == s.process:
		return sameProcess
	case s.host.InUnitOf(s.partition.Directory, p):
		return sameUnit
	case strangers != nil && slices.Contains(*strangers, p):
		return stranger
	case s.host.KeptUnit(s.partition.Directory) == "" && s.hasOwnAddress(p):
		return sameAddress
	}
	return sameData
}

// hasOwnAddress reports whether a process listens where the partition's server does, also during a freeze.
func (s *server) hasOwnAddress(p dbhost.Process) bool {
	socket, bind := s.Settings["unixsocket"], s.Settings["bind"]
	if !filepath.IsAbs(socket) {
		socket = workDir(p) + "/" + socket
	}
	if s.Freeze != nil {
		bind += " " + s.Freeze.Settings["bind"]
	}
	own := []string{s.privateSocket(), socket}
	for host := range strings.FieldsSeq(bind) {
		host = strings.Replace(strings.TrimPrefix(host, "-"), "::*", "::", 1)
		own = append(own, dbhost.TCP(host, int(s.Settings.number("port"))).Address)
	}
	listeners, _ := p.Listeners() // a process that has exited has none
	return slices.ContainsFunc(listeners, func(e dbhost.Endpoint) bool { return slices.Contains(own, e.Address) })
}

// hasOwnUnitOrData reports whether a process outside the partition's unit has a unit or data files of its own.
// Otherwise an operator has restarted the partition's server by hand.
func (s *server) hasOwnUnitOrData(p dbhost.Process) bool {
	ctx, cancel := context.WithTimeout(context.Background(), identifyTimeout)
	defer cancel()
	managed := s.memory.known.Load() != nil || s.host.RememberedUnit(s.partition.Directory) != "" || s.Phase != serving
	switch {
	case s.host.KeptUnit(s.partition.Directory) == "" && (s.Settings == nil || !managed && !s.atHome()):
		return false // the server is being adopted
	case managed && dbhost.OwnUnit(ctx, p) != "":
		return true
	}
	ownAddress := s.hasOwnAddress(p)
	if ownAddress && s.Phase != serving {
		return false // a frozen server does not answer there
	}
	listeners, _ := p.Listeners() // a process that has exited has none
	logins, _ := s.logins()       // the other logins are tried without the password file
	for _, endpoint := range listeners {
		c, err := dial(ctx, s.account, endpoint, logins)
		if err != nil {
			continue
		}
		names, err := c.get(ctx, "*name")
		info, infoErr := c.info(ctx)
		c.close()
		if err != nil || infoErr != nil {
			return !ownAddress
		}
		other := state{Dir: s.Dir, fenced: s.fenced, Settings: names}
		return other.dump() != s.dump() || other.manifest() != s.manifest() ||
			!ownAddress && !s.hasChangedAddress(info, managed)
	}
	// A process without listeners is starting or stopping, and its title shows the configuration or the address.
	return !ownAddress && (len(listeners) > 0 || s.titleHasOtherAddress(p))
}

// hasChangedAddress reports whether a server with the given INFO is the partition's own at another address. Equal file
// names are not enough, because every server has the same defaults, even one that never saves.
func (s *server) hasChangedAddress(info settings, managed bool) bool {
	config, generated := info["config_file"], filepath.Join(s.Dir, configFile)
	switch {
	case info["aof_enabled"] == "1" && s.Settings["appendonly"] == "yes":
		return true // starting a second server would corrupt the append-only file
	case s.host.RememberedUnit(s.partition.Directory) != "":
		return false
	case config == "":
		return s.Config == "" && !dbhost.Exists(s.resolve(configFile))
	}
	return config == s.Config || config == generated || !managed // a released server gets a new file
}

// OwnsOrphan reports whether an orphaned worker belongs to the partition's server: the worker runs in the server's
// unit, or its title shows no other server's address.
func (s selector) OwnsOrphan(worker dbhost.Process) bool {
	return s.host.InUnitOf(s.partition.Directory, worker) || !s.titleHasOtherAddress(worker)
}

// titleAddress matches the default proc-title-template, as in "redis-rdb-bgsave 127.0.0.1:6379".
var titleAddress = regexp.MustCompile(`^\S+ (?:unixsocket:(.*?)|\S*:(\d+)) *(?:\[\w+\] *)?$`)

func (s *server) titleHasOtherAddress(p dbhost.Process) bool {
	found := titleAddress.FindStringSubmatch(p.Title())
	own := []string{s.Settings["port"], s.Settings["tls-port"], s.Settings["unixsocket"], s.privateSocket()}
	return found != nil && s.Settings != nil && !slices.Contains(own, found[1]+found[2])
}
