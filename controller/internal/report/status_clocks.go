package report

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/internal/clocks"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// maxTieNames bounds the sides that the finding of a tie names, and the hosts of each side.
const maxTieNames = 5

// hostClock is the clock of a node, or of a leader whose host has no node with the same time.
type hostClock struct {
	label, address string
	node           cluster.NodeID
	time           time.Time
}

// hostClocks returns the clocks that were counted, earliest first.
func hostClocks(c liveness.Clocks) (out []hostClock) {
	leader, represented := c.Leader.Clock.At(c.At), false
	for _, n := range c.Nodes {
		at := n.Clock.At(c.At)
		represented = represented || n.Host == c.Leader.Host && clocks.Agree(at, leader)
		out = append(out, hostClock{"node " + n.Name, n.Address, cluster.NodeID(n.Name), at})
	}
	if !represented {
		out = append(out, hostClock{label: "controller " + c.Leader.Name, address: c.Leader.Address, time: leader})
	}
	slices.SortStableFunc(out, func(a, b hostClock) int { return a.time.Compare(b.time) })
	return out
}

// checkClocks reports the hosts whose clocks are outvoted, or the sides of a tie.
func (s status) checkClocks() {
	switch c := s.Clocks; {
	case c.Tied():
		s.addClockTie(hostClocks(c))
	case c.Agreed.Known():
		for _, h := range hostClocks(c) {
			s.checkClock(h, c.Agreed.At(c.At))
		}
	}
}

func (s status) checkClock(h hostClock, agreed time.Time) {
	if clocks.Agree(h.time, agreed) {
		return
	}
	skew, direction := h.time.Sub(agreed), "ahead of"
	if skew < 0 {
		direction = "behind"
	}
	reference := "the time that most hosts agree with"
	if clocks.Agree(s.Clocks.Leader.Clock.Wall, agreed) {
		reference = "the leader's, which most hosts agree with"
	}
	effect := ", so its retention is suspended"
	switch r := s.Live.Sessions[h.node].Report; {
	case h.node == "":
		effect = ""
	case r.GetTime() != nil && r.GetUnconfirmedRetentions() > 0:
		effect = ", so its nearly full disk expires records by the earlier clock"
	case r != nil && r.GetTime() == nil && (r.GetClockSkew() == nil || r.GetUnconfirmedRetentions() > 0):
		effect = ", and its older agent still expires records by that clock"
	}
	f := s.add(degraded, causeClockSkew, synchronizeClock(h.address), "the clock of %s is %s %s %s%s: "+
		"correct that host's clock", h.label, skew.Abs().Round(time.Minute), direction, reference, effect)
	f.Node = string(h.node)
}

// addClockTie adds a finding for each side, because only the operator can tell which side needs the remedy.
func (s status) addClockTie(hosts []hostClock) {
	var sides [][]hostClock
	for _, h := range hosts {
		if last := len(sides) - 1; last >= 0 && clocks.Agree(h.time, sides[last][0].time) {
			sides[last] = append(sides[last], h)
		} else {
			sides = append(sides, []hostClock{h})
		}
	}
	sides = sides[:min(len(sides), maxTieNames)]
	var shown []string
	for _, side := range sides {
		shown = append(shown, fmt.Sprintf("%s UTC on %s", side[0].time.UTC().Format(time.DateTime), sideNames(side)))
	}
	for _, side := range sides {
		f := s.add(degraded, causeClockSkew, synchronizeClock(side[0].address), "no clock has a majority, so "+
			"retention is suspended: it is %s; correct the clock of %s if it is wrong",
			strings.Join(shown, ", but "), sideNames(side))
		f.Node = string(side[0].node)
	}
}

func sideNames(side []hostClock) string {
	var names []string
	for _, h := range side {
		names = append(names, h.label)
	}
	slices.Sort(names)
	if more := len(names) - maxTieNames; more > 0 {
		names = append(names[:maxTieNames], fmt.Sprintf("%d more", more))
	}
	return english.WordSeries(names, "and")
}

func synchronizeClock(address string) cmdline.Command {
	return onHost(address, cmdline.New("timedatectl", "set-ntp", "true"))
}
