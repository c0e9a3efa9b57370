package etcd

import "time"

// SetClock gives a node that does not run yet another clock.
func (n *Node) SetClock(now func() time.Time) { n.now = now }

// UnprivilegedStatus is the health check for etcd releases that restrict Status to root.
var UnprivilegedStatus = (*Backend).unprivilegedStatus
