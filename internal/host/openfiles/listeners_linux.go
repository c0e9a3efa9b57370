package openfiles

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"github.com/prometheus/procfs"
)

// TCPListeners returns the addresses in this network namespace on which the process accepts connections.
func (p Process) TCPListeners() ([]netip.AddrPort, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}
	process, err := proc.Proc(p.PID)
	if err != nil {
		return nil, err
	}
	descriptors, err := process.FileDescriptorTargets()
	if err != nil {
		return nil, err
	}
	//lint:ignore SA1019 The replacement is raw netlink, which is Linux-only and has no parser for this table.
	v4, err := proc.NetTCP()
	//lint:ignore SA1019 The replacement is raw netlink, which is Linux-only and has no parser for this table.
	v6, _ := proc.NetTCP6() // IPv6 may be disabled
	var out []netip.AddrPort
	for _, socket := range append(v4, v6...) {
		if socket.St == tcpListen && slices.Contains(descriptors, fmt.Sprintf("socket:[%d]", socket.Inode)) {
			out = append(out, addrPort(socket.LocalAddr, socket.LocalPort))
		}
	}
	return out, err
}

// UDPListeners returns the addresses in this network namespace on which the process receives datagrams from any peer.
// It returns none if the process has exited.
func (p Process) UDPListeners() (addresses []netip.AddrPort) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	own, _ := socketsOf(strconv.Itoa(p.PID))
	v4, _ := proc.NetUDP()
	v6, _ := proc.NetUDP6() // IPv6 may be disabled
	for _, socket := range append(v4, v6...) {
		if _, ok := own[socket.Inode]; ok && socket.RemPort == 0 {
			addresses = append(addresses, addrPort(socket.LocalAddr, socket.LocalPort))
		}
	}
	return addresses
}

// NetworkPorts returns the TCP ports on which any process listens in this process's network namespace.
func (p Process) NetworkPorts() (ports []uint16) {
	proc, err := procfs.NewFS(fmt.Sprintf("/proc/%d", p.PID))
	if err != nil {
		return nil // it has exited
	}
	//lint:ignore SA1019 The replacement is raw netlink, which is Linux-only and has no parser for this table.
	v4, _ := proc.NetTCP()
	//lint:ignore SA1019 The replacement is raw netlink, which is Linux-only and has no parser for this table.
	v6, _ := proc.NetTCP6() // IPv6 may be disabled
	for _, socket := range append(v4, v6...) {
		if socket.St == tcpListen {
			ports = append(ports, uint16(socket.LocalPort))
		}
	}
	return ports
}
