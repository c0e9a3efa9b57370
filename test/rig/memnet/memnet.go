// Package memnet connects the clients and servers of one test in memory. Unlike a socket, such a connection works
// under testing/synctest, and the address of a closed listener never leads to another test's server.
//
// It models no buffers, delays or faults.
package memnet

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
)

// Network is a set of listeners. The zero value is ready to use.
type Network struct {
	hosts     atomic.Int64
	listeners sync.Map // *listener by address
}

// Listen returns a listener with a new address.
func (n *Network) Listen() net.Listener {
	l := &listener{address: address(fmt.Sprintf("host-%d.invalid:1", n.hosts.Add(1))), conns: make(chan net.Conn)}
	l.open, l.close = context.WithCancel(context.Background())
	n.listeners.Store(l.address, l)
	return l
}

// DialContext connects to a listener. It fits the field of the same name in http.Transport.
func (n *Network) DialContext(ctx context.Context, network, to string) (net.Conn, error) {
	var err error = syscall.ECONNREFUSED
	if found, ok := n.listeners.Load(address(to)); ok {
		l := found.(*listener)
		client, server := net.Pipe()
		select {
		case l.conns <- server:
			return client, nil
		case <-l.open.Done():
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return nil, &net.OpError{Op: "dial", Net: network, Addr: address(to), Err: err}
}

type address string

func (address) Network() string  { return "memory" }
func (a address) String() string { return string(a) }

type listener struct {
	address address
	conns   chan net.Conn
	open    context.Context
	close   context.CancelFunc
}

func (l *listener) Addr() net.Addr { return l.address }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.close()
	return nil
}
