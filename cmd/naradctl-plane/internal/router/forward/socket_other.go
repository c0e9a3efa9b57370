//go:build !linux

package forward

import (
	"io"
	"net"
)

func socketOf(conn *net.TCPConn) io.ReadWriter { return conn }
