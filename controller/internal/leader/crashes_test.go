package leader

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestCrashingAgentReceivesNothing(t *testing.T) {
	restart := func(l *lab, incarnation cluster.Incarnation, crashes uint32) {
		l.register("b", incarnation, "")
		l.agent("b", func(a *agent) { a.report.Incarnation, a.report.RecentCrashes = uint64(incarnation), crashes })
		l.pass(4 * time.Second)
	}
	for name, heal := range map[string]func(*lab){
		"keeps running":   func(l *lab) { l.pass(time.Minute) },
		"planned restart": func(l *lab) { restart(l, 6, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, 2, func(l *lab) {
				warns := func() bool { return strings.Contains(fmt.Sprint(l.status()), "node b has crashed 4 times") }
				l.join("a", "b")
				restart(l, 5, 4)
				l.g.Lead(2)
				l.pass(10 * time.Second)
				l.topic("t", 6)
				l.pass(20 * time.Second)
				l.wantOwned("b", 0)
				l.wantMoves(0, "to a crashing agent")
				if !warns() {
					t.Errorf("no warning: %v", l.status())
				}
				heal(l)
				l.wantMoves(3, "to a stable agent")
				if warns() {
					t.Errorf("the warning remains: %v", l.status())
				}
			})
		})
	}
}
