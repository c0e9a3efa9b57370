package directory

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	// keptInterval separates the searches for users of kept copies. A user is reported once two in a row have found
	// one, so that an audit's tools and an operator's short commands are not.
	keptInterval = 15 * time.Second
	// keptIdleFactor is how much longer than a search the pause after it lasts at least, on a host with many copies.
	keptIdleFactor = 20
)

// watchKept reports the processes that use kept copies, until ctx ends. The fence keeps a service from starting at its
// usual path, but not from being started on the renamed directory.
func (pr *prober) watchKept(ctx context.Context) {
	var used map[string]openfiles.Process
	for pause := keptInterval; backoff.Sleep(ctx, pause); {
		begun := time.Now()
		used = pr.checkKept(used)
		pause = max(keptInterval, keptIdleFactor*time.Since(begun))
	}
}

// checkKept searches once. It takes the result of the previous search, and returns that of this one.
func (pr *prober) checkKept(before map[string]openfiles.Process) (used map[string]openfiles.Process) {
	slots, kept := pr.slots.all(), map[string]*slot{}
	for _, sl := range slots {
		for _, dir := range sl.keptDirs() {
			kept[dir] = sl
		}
	}
	if len(kept) > 0 {
		used = openfiles.Users(slices.Collect(maps.Keys(kept)))
	}
	problems := map[*slot]*error{}
	for _, dir := range slices.Sorted(maps.Keys(used)) {
		if _, lasts := before[dir]; lasts {
			user := used[dir].String()
			if id := used[dir].ContainerID(); id != "" {
				user = "container " + id + " with " + user
			}
			err := fmt.Errorf("%s uses the kept copy in %s", user, dir)
			problems[kept[dir]] = new(health.WithRemedy(err, health.Remedy{Action: health.StopUser}))
		}
	}
	for _, sl := range slots {
		sl.keptUser.Store(problems[sl])
	}
	return used
}

// keptDirs returns the fenced directories of the partition's copies that are neither served nor part of a move.
func (sl *slot) keptDirs() (dirs []string) {
	_, open := sl.active()
	for where, c := range sl.snapshot() {
		old := where.place == store.Quarantined || where == activeSpot && !open && c.Pending == nil
		if away := c.files(sl.root.dir(sl.p, where)).away; old && !c.Released && exists(away) {
			dirs = append(dirs, away)
		}
	}
	return dirs
}
