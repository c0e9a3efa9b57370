//go:build !linux

package forward

import "net"

// Outside Linux, only keepalives and the kernel's own timeouts detect a dead peer.

func limitBackoff(*net.TCPConn) {}

func peerStateOf(*net.TCPConn) peerState { return peerState{} }

func takeError(*net.TCPConn) error { return nil }
