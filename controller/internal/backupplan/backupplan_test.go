package backupplan

import (
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// world has a leader on host a, and controllers on a and b. A node's host is the first letter of its ID.
type world struct {
	*testing.T
	Schedule
	in      Input
	failing map[cluster.NodeID]Result
}

func newWorld(t *testing.T, ids ...cluster.NodeID) *world {
	w := &world{T: t, in: Input{Now: time.Unix(1, 0), Leader: "a:1", Controllers: []string{"a:1", "b:1"}}}
	for _, id := range ids {
		w.in.Nodes = append(w.in.Nodes, cluster.Node{ID: id, Address: string(id[:1]) + ":2"})
	}
	return w
}

// after lets time pass, and checks who is sent a backup.
func (w *world) after(d time.Duration, want string) {
	w.Helper()
	w.in.Now = w.in.Now.Add(d)
	var got []string
	for _, n := range w.Due(w.in) {
		r := w.failing[n.ID]
		r.Version = w.in.Version
		w.Record(n, r, w.in.Now)
		got = append(got, string(n.ID))
	}
	if strings.Join(got, " ") != want {
		w.Errorf("sent to %q, want %q", got, want)
	}
}

func TestOtherHostsComeFirst(t *testing.T) {
	newWorld(t, "a", "b", "c", "c2", "d").after(0, "c d b")
	newWorld(t, "a", "b").after(0, "b a")
}

func TestWhenBackupsAreDue(t *testing.T) {
	w := newWorld(t, "c")
	w.after(0, "c")
	w.after(refreshInterval-time.Second, "")
	w.after(time.Second, "c")
	w.in.Version.Revision++
	w.after(time.Second, "")
	w.after(minInterval, "c")
	w.in.Version.Urgent++
	w.after(0, "c")
	w.in.Nodes[0].Incarnation++
	w.after(0, "c")
}

func TestFailingNodesAreReplacedAndReported(t *testing.T) {
	w := newWorld(t, "a", "c", "d", "e")
	old, full := Result{Problem: "old", Unsupported: true}, Result{Problem: "full"}
	w.failing = map[cluster.NodeID]Result{"c": old, "d": full, "e": old}
	w.after(0, "c d e")
	w.after(time.Second, "a")
	w.after(time.Minute, "d")
	if s := w.Status(w.in.Now); s.Exposed < time.Minute || s.Node != "d" || s.Unsupported || s.Alone {
		t.Errorf("with a backup only on the leader's host: %+v", s)
	}
	delete(w.failing, "d")
	w.after(maxRetry, "d")
	w.after(time.Second, "")
	if s := w.Status(w.in.Now); s.Exposed != 0 || s.Last.IsZero() {
		t.Errorf("after the repair: %+v", s)
	}
	w.in.Nodes = w.in.Nodes[:1]
	w.after(time.Minute, "")
	if s := w.Status(w.in.Now); s.Exposed != time.Minute || !s.Alone {
		t.Errorf("without other hosts: %+v", s)
	}
}
