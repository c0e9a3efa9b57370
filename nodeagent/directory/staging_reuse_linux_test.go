package directory

import (
	"errors"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// restageSteps bring the copy of move 9 to each state that a crash can leave while move 10 takes it. They report
// whether move 10 has the files.
var restageSteps = map[string]func(*pathHost) bool{
	"reserved": func(h *pathHost) bool {
		next := *h.stateOf(part).reservation(9)
		next.Move = 10
		must.OK(h.t, h.root.saveReservation(h.stateOf(part), &next))
		return false
	},
	"renamed": func(h *pathHost) bool {
		must.OK(h.t, h.passReservation(h.stateOf(part), h.stateOf(part).reservation(9), 10))
		return true
	},
	"done": func(h *pathHost) bool { must.OK(h.t, h.Restage(part, 9, 10)); return true },
}

func TestRestagingAtAPathSurvivesCrashes(t *testing.T) {
	need.Slow(t)
	for state, vacant := range vacantPaths {
		for step, reach := range restageSteps {
			for _, ending := range []string{"completed", "cancelled"} {
				t.Run(state+"/"+step+"/"+ending, func(t *testing.T) {
					t.Parallel()
					to := vacant(t)
					before, a := to.contents(), plan(t, to, false)
					a.install()
					a.rollBack()
					hasFiles := reach(to)
					to.crash()
					must.OK(t, to.DropStaging(part, 9))
					if ending == "cancelled" {
						must.OK(t, to.DropStaging(part, 10))
						to.unchanged(before)
						return
					}
					a.completeSecondMove(hasFiles)
				})
			}
		}
	}
}

func (a arrival) completeSecondMove(hasFiles bool) {
	t, ctx := a.t, a.t.Context()
	st, err := a.to.Stage(ctx, part, 10)
	must.OK(t, err)
	if files := st.Files(); len(files) > 0 != hasFiles {
		t.Errorf("move 10 begins with %+v", files)
	}
	must.OK(t, a.from.Freeze(ctx, part, store.FreezeToken{MoveID: 10, Handoff: 1}))
	m, err := a.from.Manifest(part, nil)
	must.OK(t, err)
	pull(t, a.from.Store, st, m)
	_, err = st.Finalize(ctx, m)
	must.OK(t, err)
	must.OK(t, st.Install(store.Pending{MoveID: 10, Handoff: 1}))
	must.OK(t, errors.Join(a.to.ConfirmFlip(part, 10), a.to.Open(part, 2)))
}

func TestACopyIsNotRestagedForAnotherPath(t *testing.T) {
	a := plan(t, plainHost(t), false)
	a.catchUp()
	before := a.to.contents()
	a.to.opts.Destination = func(cluster.PartitionID, cluster.MoveID) (string, error) { return "", nil }
	if err := a.to.Restage(part, 9, 10); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v", err)
	}
	a.to.unchanged(before)
}
