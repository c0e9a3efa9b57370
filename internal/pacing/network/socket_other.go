//go:build !linux

package network

func (tcpSocket) stats() (socketStats, bool) { return socketStats{}, false }

func (tcpSocket) setLimit(float64) {}
