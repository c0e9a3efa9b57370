package directory

import (
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// After a start, the destination's copy may be newer than files that an operator then restores.
func TestI9StartEndsTheMoveOfADownService(t *testing.T) {
	s, n, dir := adopt(t)
	must.OK(t, changeRecord(s, func(r *record) { r.DownMove = 5 }))
	s = adopting(t, s.opts.Dir, dir, n)
	must.OK(t, s.Open(part, 1))
	s.Look()
	if saved, err := readRecord(s.root.activeDir(part)); err != nil || saved.movesWhileDown(5) {
		t.Errorf("the record is %+v, %v", saved, err)
	}
}
