//go:build !unix

package frames

import "net"

// silent does not know.
func silent(net.Conn) bool { return true }
