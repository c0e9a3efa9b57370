package directory

import (
	"fmt"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestReplicationNeedsAServedCopyAndTheLatestMove(t *testing.T) {
	for want, prepare := range map[string]func(*fileRig){
		"is not open":     func(g *fileRig) { g.run("close") },
		"is still frozen": func(g *fileRig) { g.run("freeze") },
		"was superseded":  func(g *fileRig) { g.run("next move, replicate, previous move") },
		"was released": func(g *fileRig) {
			_, err := g.s.Release(part)
			must.OK(g.t, err)
		},
	} {
		t.Run(want, func(t *testing.T) {
			g := newFileRig(t, "database")
			prepare(g)
			if err := g.step("replicate"); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v", err)
			}
		})
	}
}
