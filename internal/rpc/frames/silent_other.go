//go:build !unix

package frames

import "net"

// silent cannot check the socket on this platform, and assumes that it is open.
func silent(net.Conn) bool { return true }
