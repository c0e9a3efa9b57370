package plan

import (
	"fmt"
	"strings"
	"testing"
)

func TestRemovalNeedsEvidenceThatNothingIsServed(t *testing.T) {
	stop := func(h *Host) { h.change(Agent, func(s *State) { s.Running = false }) }
	leave := func(w *world) { w.Hosts, w.formed.Members[Agent] = w.all[:1], w.formed.Members[Agent][1:] }
	for name, c := range map[string]struct {
		change func(*world)
		topics []Topic
		want   string
	}{
		"an empty cluster":  {func(*world) {}, nil, "cluster <nil>"},
		"a managed service": {func(*world) {}, []Topic{{"shop", "pg"}}, "choice: naradctl-plane store release shop"},
		"a log":             {func(*world) {}, []Topic{{"log", ""}}, "choice: naradctl-plane topic delete log"},
		"some members":      {func(w *world) { w.Hosts = w.all[:1] }, nil, "also list b"},
		"a retired host":    {func(w *world) { leave(w); stop(w.all[0]) }, []Topic{{"shop", "pg"}}, "hosts <nil>"},
		"an unknown agent":  {leave, nil, "its agent runs, but is not in the cluster"},
		"another CA":        {func(w *world) { w.all[0].Trust = ForeignCA }, nil, "belongs to a cluster"},
		"no TLS":            {func(w *world) { w.all[0].Trust = NoCA }, nil, "was not installed by setup"},
		"no leader": {func(w *world) {
			w.Cluster = nil
			stop(w.all[0])
			stop(w.all[1])
		}, nil, "leader does not answer"},
		"a record on a host in use": {func(w *world) {
			w.Cluster, w.all[0].Removal, w.all[1].Removal = nil, RemoveCluster, RemoveCluster
		}, nil, "leader does not answer"},
		"an interrupted removal": {func(w *world) {
			w.Cluster, w.all[0].Removal = nil, RemoveCluster
			stop(w.all[0])
			*w.all[1] = Host{SSH: "b", Machine: "b"}
		}, nil, "cluster <nil>"},
	} {
		w := newWorld(t, "a", "b")
		w.run(whole)
		c.change(w)
		extent, err := w.CheckRemoval(c.topics)
		if got := fmt.Sprint(extent, " ", err); !strings.Contains(got, c.want) || strings.Contains(got, "run:") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if leaving := w.Leaving(w.Hosts[0]); leaving != (name == "an unknown agent") {
			t.Errorf("%s: waiting for the agent to exit is %t", name, leaving)
		}
	}
}
