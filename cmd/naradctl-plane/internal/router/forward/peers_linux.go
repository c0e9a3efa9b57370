package forward

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// tcpRTOMaxMS is the socket option TCP_RTO_MAX_MS of Linux 6.15.
const tcpRTOMaxMS = 44

// limitBackoff bounds the interval of retransmissions and window probes, if the kernel supports that.
func limitBackoff(conn *net.TCPConn) {
	control(conn, func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, tcpRTOMaxMS, int(probeInterval.Milliseconds()))
	})
}

// peerStateOf reads a connection's TCP_INFO. It returns the zero value for a closed connection.
func peerStateOf(conn *net.TCPConn) (s peerState) {
	control(conn, func(fd int) {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			s = peerState{
				silence:   time.Duration(min(info.Last_ack_recv, info.Last_data_recv)) * time.Millisecond,
				sinceSent: time.Duration(info.Last_data_sent) * time.Millisecond,
				probes:    int(info.Probes), unacknowledged: info.Unacked > 0, windowOpen: info.Snd_wnd > 0,
				unsent: info.Notsent_bytes > 0 && info.State != unix.BPF_TCP_CLOSE, // a reset leaves the count
				closed: info.State == unix.BPF_TCP_CLOSE, acknowledged: info.Bytes_acked,
			}
		}
	})
	return s
}

// takeError returns and clears a socket's pending error.
func takeError(conn *net.TCPConn) (pending error) {
	control(conn, func(fd int) {
		if errno, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR); err == nil && errno != 0 {
			pending = unix.Errno(errno)
		}
	})
	return pending
}

// control calls f with the descriptor of a connection, unless that is closed.
func control(conn *net.TCPConn, f func(fd int)) {
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) })
	}
}
