package router

import (
	"net"
	"strings"
	"time"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// service decides where the clients of one partition go, and whether they must wait. It performs no I/O.
type service struct {
	placement
	// route is where the partition was last served.
	route Route
	// addresses lists each HOST:PORT of the service at route. The list is a space-separated string, because a slice
	// would make the struct incomparable.
	addresses string
	// assumedPort, unless it is zero, stands in for the endpoint's port until an owner reports one. Agents report no
	// port for an external driver, or for a service in another network namespace.
	assumedPort int
	// downSince is when a move began to interrupt the service. It is zero while the service is up.
	downSince time.Time
	// answered reports that the owner was polled for the current assignment, and problem why that gave no endpoint.
	answered bool
	problem  string
	// drained reports that the proxy holds all clients.
	drained bool
}

// place applies the controllers' view. A granted handoff is the notice that the source is about to freeze.
func (s *service) place(p placement, now time.Time) {
	if s.placement == p {
		return
	}
	before, a := s.assignment, p.assignment
	s.placement, s.answered = p, false
	if s.route.Port == 0 {
		s.route = p.owner
	}
	switch {
	case a.GetUnconfirmed():
	// After a restore the assignment is only what the backup recorded.
	case a.GetGranted() && (a.GetMoveId() != before.GetMoveId() || a.GetHandoff() != before.GetHandoff()):
		s.downSince = now
	case p.owner.Node != s.route.Node && s.downSince.IsZero():
		s.downSince = now
	}
}

// observe applies the owner's answer. Without an endpoint the route stays, because services outlive their agents.
func (s *service) observe(e *nodev1.ServiceEndpoint, now time.Time) {
	s.answered, s.problem = true, e.GetProblem()
	switch a := s.assignment; {
	case e.GetPort() != 0:
		s.assumedPort = 0
	case e.GetFrozen():
	case s.owner.Service != "" && !a.GetOpened():
		s.problem = "its owner has not opened it"
	case s.owner.Service != "":
		host, port, _ := net.SplitHostPort(s.owner.Service)
		e, s.problem = &nodev1.ServiceEndpoint{Host: host, Port: uint32(parsePort(port))}, ""
	case s.assumedPort != 0 && (a.GetOpened() || a.GetMovedAt() == nil):
		e = &nodev1.ServiceEndpoint{Host: s.owner.Host, Port: uint32(s.assumedPort)}
	}
	switch {
	case e.GetFrozen() && s.downSince.IsZero():
		s.downSince = now
	case e.GetPort() != 0 && !s.assignment.GetUnconfirmed():
		s.route = s.owner
		s.route.ServiceHost, s.route.Port = e.GetHost(), int(e.GetPort())
		s.addresses = strings.Join(e.GetAddresses(), " ")
		if !s.assignment.GetGranted() {
			s.downSince = time.Time{}
		}
	}
}

// downWithin reports whether the service is down for a move, and has been for less than limit.
func (s *service) downWithin(limit time.Duration, now time.Time) bool {
	return !s.downSince.IsZero() && now.Sub(s.downSince) < limit
}

// current reports whether the owner's latest answer has confirmed the route.
func (s *service) current() bool { return s.answered && s.problem == "" && s.route.Port != 0 }

// pollInterval returns the time between polls of the service's owner. The interval is short while clients wait.
func (s *service) pollInterval(now time.Time) time.Duration {
	switch {
	case !s.answered || s.downWithin(3*time.Second, now):
		return 10 * time.Millisecond
	case s.downWithin(time.Minute, now):
		return 100 * time.Millisecond
	}
	return idleInterval
}

func (s *service) request() *nodev1.RoutedPartition {
	a := s.assignment
	req := &nodev1.RoutedPartition{TopicId: a.GetPartition().GetTopicId(), Index: a.GetPartition().GetIndex()}
	if s.drained {
		req.HeldMoveId, req.HeldHandoff = a.GetMoveId(), a.GetHandoff()
	}
	return req
}
