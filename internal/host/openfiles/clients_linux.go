package openfiles

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/listen"
)

const (
	tcpEstablished = 1
	tcpListen      = 10
	unixConnected  = 3
	// settleTime is how long a local connection must last to count. Health checks are shorter.
	settleTime = 250 * time.Millisecond
)

// Sockets returns where the process listens in this network namespace, and the connected clients. It leaves out the
// caller's own connections, and short ones from this host.
func (p Process) Sockets() (listen.Sockets, error) {
	first, err := p.sampleSockets()
	if err != nil || len(first.local) == 0 {
		return first.Sockets, err
	}
	time.Sleep(settleTime)
	second, err := p.sampleSockets()
	for connection, to := range second.local {
		if _, lasted := first.local[connection]; lasted {
			second.Local[to]++
		}
	}
	for to := range second.Local {
		if second.Local[to] -= max(first.own[to], second.own[to]); second.Local[to] <= 0 {
			delete(second.Local, to)
		}
	}
	return second.Sockets, err
}

// socketSample is one reading of the kernel's tables. Its Local is empty.
type socketSample struct {
	listen.Sockets
	// local maps the inode of each local connection to the address or the path that it was made to.
	local map[uint64]string
	// own counts the caller's connections by path. The table of Unix sockets does not show their peers.
	own map[string]int
}

func (p Process) sampleSockets() (socketSample, error) {
	s := socketSample{local: map[uint64]string{}, own: map[string]int{}}
	s.Remote, s.Local = map[string]int{}, map[string]int{}
	served, err := socketsOf(strconv.Itoa(p.PID))
	if err != nil {
		return s, err
	}
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return s, err
	}
	callers, ownErr := socketsOf("self")
	for _, fd := range callers {
		peer, _ := unix.Getpeername(fd) // it may be unconnected, or closed by now
		if address, ok := peer.(*unix.SockaddrUnix); ok {
			s.own[address.Name]++
		}
	}
	paths, unixErr := proc.NetUNIX()
	//lint:ignore SA1019 The replacement is raw netlink, which is Linux-only and has no parser for this table.
	v4, tcpErr := proc.NetTCP()
	//lint:ignore SA1019 The replacement is raw netlink, which is Linux-only and has no parser for this table.
	v6, _ := proc.NetTCP6() // IPv6 may be disabled
	if err := errors.Join(ownErr, unixErr, tcpErr); err != nil {
		return s, err
	}
	s.addUnix(paths.Rows, served)
	s.addTCP(append(v4, v6...), served, callers)
	return s, nil
}

func (s *socketSample) addUnix(rows []*procfs.NetUNIXLine, served map[uint64]int) {
	for _, row := range rows {
		if _, ok := served[row.Inode]; ok && row.Flags&acceptsConnections != 0 && row.Path != "" {
			s.Unix = append(s.Unix, row.Path)
		}
	}
	for _, row := range rows { // an accepted socket has the path of its listener
		if row.State == unixConnected && slices.Contains(s.Unix, row.Path) {
			s.local[row.Inode] = row.Path
		}
	}
}

// addTCP finds connections by their address, because another process than the listener may hold them.
func (s *socketSample) addTCP(rows procfs.NetTCP, served, callers map[uint64]int) {
	type ends struct{ local, remote netip.AddrPort }
	all := make([]ends, len(rows))
	inodes := make(map[ends]uint64, len(rows))
	for i, row := range rows {
		all[i] = ends{addrPort(row.LocalAddr, row.LocalPort), addrPort(row.RemAddr, row.RemPort)}
		inodes[all[i]] = row.Inode
		if _, ok := served[row.Inode]; ok && row.St == tcpListen {
			s.TCP = append(s.TCP, all[i].local)
		}
	}
	for i, row := range rows {
		c := all[i]
		accepted := row.St != tcpListen && slices.ContainsFunc(s.TCP, func(l netip.AddrPort) bool {
			return l == c.local || l.Addr().IsUnspecified() && l.Port() == c.local.Port()
		})
		peer, peerIsHere := inodes[ends{c.remote, c.local}]
		_, own := callers[peer]
		switch from := c.remote.Addr(); {
		case !accepted || own:
		case !peerIsHere && !from.IsLoopback() && from != c.local.Addr():
			s.Remote[from.String()]++
		case row.St == tcpEstablished && peer != 0:
			s.local[peer] = c.local.String()
		}
	}
}

func addrPort(ip []byte, port uint64) netip.AddrPort {
	address, _ := netip.AddrFromSlice(ip) // the kernel's tables have only valid addresses
	return netip.AddrPortFrom(address.Unmap(), uint16(port))
}

// socketsOf returns the descriptors of a process's sockets, by inode.
func socketsOf(process string) (map[uint64]int, error) {
	dir := "/proc/" + process + "/fd/"
	entries, err := os.ReadDir(dir)
	sockets := map[uint64]int{}
	for _, e := range entries {
		target, _ := os.Readlink(dir + e.Name()) // it may be closed by now
		var inode uint64
		if _, err := fmt.Sscanf(target, "socket:[%d]", &inode); err == nil {
			sockets[inode], _ = strconv.Atoi(e.Name())
		}
	}
	return sockets, err
}
