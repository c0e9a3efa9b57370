package transfer

import (
	"context"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// deletedTopics are controllers whose topics have all been deleted.
type deletedTopics struct{}

func (deletedTopics) ReadMove(context.Context, cluster.PartitionID, cluster.MoveID) (MoveView, error) {
	return MoveView{}, nil
}

// completeCopy is a journal which says that every move has copied all of a service's files.
type completeCopy struct{ Journal }

func (completeCopy) Load(key string) (map[string][]byte, error) {
	if !strings.HasPrefix(key, copiedPrefix) {
		return nil, nil
	}
	return map[string][]byte{key: []byte(copiedCreated)}, nil
}

// service is a store that can rescue copies.
type service struct{ store.Volatile }

func (service) Rescue(cluster.PartitionID, cluster.MoveID, string) error { return nil }

// A move may resume before the watch has delivered its source's address. Its copy must not be rescued for that.
func TestAResumedMoveWaitsUntilItCanAskItsSource(t *testing.T) {
	m := &Mover{}
	m.cfg.ID = "b"
	m.cfg.Journal, m.cfg.resolved = completeCopy{}, &extension.Abilities{Volatile: service{}}
	in := &inbound{m: m, p: cluster.PartitionID{Topic: 1}, move: 9, sourceID: "a"}
	r := &survivor{inbound: in, link: &link{inbound: in}}
	v, read, err := copies.Read(t.Context(), deletedTopics{}, r.p, r.move)
	must.OK(t, err)
	verdict, err := r.inquire(t.Context(), store.Copy{Partition: r.p, Place: store.Staged, Identity: 9}, v, read, false)
	if verdict.Step == copies.Rescue || err == nil || !strings.Contains(err.Error(), "is not known yet") {
		t.Errorf("the step is %s: %v", verdict.Step, err)
	}
}
