//go:build !linux

package openfiles

import (
	"errors"
	"net/netip"
)

// TCPListeners requires Linux.
func (Process) TCPListeners() ([]netip.AddrPort, error) { return nil, errors.ErrUnsupported }
