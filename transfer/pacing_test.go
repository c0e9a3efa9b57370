package transfer_test

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/pacing"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestDiskReliefIsNotPaced(t *testing.T) {
	for reason, want := range map[string]bool{"drain a": true, cluster.ReliefPrefix + "a's disk is too full": false} {
		p, a, b := hosts(t)
		var paced atomic.Bool
		a.wrap = func(next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Narad-Paced") != "" {
					paced.Store(true)
				}
				next.ServeHTTP(w, r)
			})
		}
		b.pacer = pacing.New()
		id := partition(a, b)
		must.OK(t, a.append(id, "record"))
		p.must(&storagev1.SetTarget{
			Partition: ref(id), ExpectOwner: "a", ExpectEpoch: uint64(p.assignment(id).Epoch), Target: "b",
			Reason: reason,
		})
		eventually.Holds(t, "moved", func() bool { return p.settled(id, "b") })
		if paced.Load() != want {
			t.Errorf("%s: paced is %t", reason, !want)
		}
	}
}
