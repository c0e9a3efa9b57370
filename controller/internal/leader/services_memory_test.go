package leader

import (
	"strings"
	"testing"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestLastKnownDetailsBelongToOneOwner(t *testing.T) {
	service := func(node, address, problem string) *planev1.Service {
		s := &planev1.Service{Partition: &planev1.Partition{TopicId: 7}, NodeId: node, Problem: problem}
		if s.Address = address; address != "" {
			s.Listeners = []string{address}
		}
		if problem == "" {
			s.Directory = "/srv/db"
		}
		return s
	}
	var m serviceMemory
	m.remember(service("a", "a:5432", ""), time.Unix(1, 0))
	m.remember(service("a", "", ""), time.Unix(2, 0)) // the service went down before its host
	got := m.recall(service("a", "", ownerSilent))
	if got.GetAddress() != "a:5432" || got.GetDirectory() != "/srv/db" || got.GetLastKnownAt().GetSeconds() != 2 ||
		!strings.Contains(got.GetProblem(), "last known") {
		t.Errorf("while its owner is silent: %v", got)
	}
	for _, s := range []*planev1.Service{service("b", "", ownerSilent), service("a", "", "")} {
		if got := m.recall(s); got != s {
			t.Errorf("%v became %v", s, got)
		}
	}
}
