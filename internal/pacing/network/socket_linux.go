package network

import (
	"time"

	"golang.org/x/sys/unix"
)

func (s tcpSocket) stats() (stats socketStats, ok bool) {
	// Control fails only for a closed connection, and ok then stays false.
	_ = s.raw.Control(func(fd uintptr) {
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		if ok = err == nil; !ok {
			return
		}
		// Bytes_acked stands still while a lost segment is repaired, so selectively acknowledged segments count too.
		segment, selective := int64(info.Snd_mss), int64(info.Sacked)
		stats = socketStats{
			delivered:       int64(info.Bytes_acked) + selective*segment,
			inFlight:        (int64(info.Unacked) - selective - int64(info.Lost) + int64(info.Retrans)) * segment,
			unsent:          int64(info.Notsent_bytes),
			roundTrip:       time.Duration(info.Rtt) * time.Microsecond,
			minRoundTrip:    time.Duration(info.Min_rtt) * time.Microsecond,
			receiverLimited: time.Duration(info.Rwnd_limited) * time.Microsecond,
		}
	})
	return stats, ok
}

func (s tcpSocket) setLimit(rate float64) {
	value := int(rate)
	if rate == unlimited {
		value = -1 // the kernel takes an integer with all bits set for no limit
	}
	// After a failure, the connection is closed or the copy runs without a limit.
	_ = s.raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MAX_PACING_RATE, value)
	})
}
