package sim

import "github.com/naradctl/naradctl-plane/internal/cluster"

// answer is the result of a controller's handler.
type answer[T any] struct {
	v   T
	err error
}

// ask runs fn on the leader. It tries another controller after NO_LEADER, and returns any other result.
func ask[T any](p *proc, n *node, fn func(p *proc, c *controller) (T, error)) (T, error) {
	var last answer[T]
	for range 3 {
		members := p.w.members()
		tried := n.leader
		c := members[tried%len(members)]
		a, ok := call(p, n.host, c.host, callTimeout, func(reply func(answer[T])) {
			if to := c.forwardsTo(); to != nil {
				forward(c, to, fn, reply)
			} else {
				serveOn(c, fn, reply)
			}
		})
		if !ok {
			n.failOver(tried)
			return last.v, errUnknown
		}
		last = a
		if cluster.ReasonOf(a.err) != cluster.ReasonNoLeader {
			return a.v, a.err
		}
		n.failOver(tried)
	}
	return last.v, last.err
}

// failOver selects the next controller after a call has failed. Under a lasting fault, concurrent failures at one
// controller count once, as in failover.Pool. Otherwise they could keep skipping the only controller that works.
func (n *node) failOver(tried int) {
	if n.w.lasting == nil || n.leader == tried {
		n.leader++
	}
}

// serveOn runs a request's handler on a controller, unless the controller is down.
func serveOn[T any](c *controller, fn func(*proc, *controller) (T, error), reply func(answer[T])) {
	if c.up() {
		c.life.spawn(func(p *proc) {
			v, err := fn(p, c)
			reply(answer[T]{v, err})
		})
	}
}

// forwardsTo returns the leader to which a follower forwards requests, or nil. Only the lasting-fault scenario needs
// forwarding, for a node that is cut off from the leader. The other scenarios test the handlers on followers instead.
func (c *controller) forwardsTo() *controller {
	if c.w.lasting == nil || !c.up() || c.leads() {
		return nil
	}
	return c.w.member(c.driver.Status().Lead)
}

// forward relays a request to the leader, and the answer back.
func forward[T any](via, leader *controller, fn func(*proc, *controller) (T, error), reply func(answer[T])) {
	via.life.spawn(func(p *proc) {
		a, ok := call(p, via.host, leader.host, callTimeout, func(reply func(answer[T])) { serveOn(leader, fn, reply) })
		if ok {
			reply(a)
		}
	})
}
