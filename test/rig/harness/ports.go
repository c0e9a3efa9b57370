package harness

import (
	"net/netip"
	"syscall"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// FreeAddress returns a loopback address that is reserved until this process exits. It panics if there is none.
func FreeAddress() string { return freeAddressOn("127.0.0.1") }

// freeAddressOn leaves a socket bound to the port, so that Linux gives it to no other test while a daemon is down. The
// socket never listens: connections are refused, and a server that sets SO_REUSEADDR can bind the port.
func freeAddressOn(host string) string {
	ip := netip.MustParseAddr(host)
	fd := must.Get(syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0))
	must.Do(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: ip.As4()}))
	must.Do(syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	port := must.Get(syscall.Getsockname(fd)).(*syscall.SockaddrInet4).Port
	return netip.AddrPortFrom(ip, uint16(port)).String()
}
