//go:build !linux

package openfiles

import (
	"errors"
	"net/netip"

	"github.com/naradctl/naradctl-plane/internal/listen"
)

// TCPListeners requires Linux.
func (Process) TCPListeners() ([]netip.AddrPort, error) { return nil, errors.ErrUnsupported }

// Sockets requires Linux.
func (Process) Sockets() (listen.Sockets, error) { return listen.Sockets{}, errors.ErrUnsupported }

// NetworkPorts finds none on this platform.
func (Process) NetworkPorts() []uint16 { return nil }

// UDPListeners finds none outside Linux.
func (Process) UDPListeners() []netip.AddrPort { return nil }
