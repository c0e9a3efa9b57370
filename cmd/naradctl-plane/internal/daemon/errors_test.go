package daemon

import (
	"errors"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestOnlyAnUnusableControllerIsToldToJoin(t *testing.T) {
	foreign := cluster.Errorf(cluster.ReasonForeignStore, "wiped")
	for _, c := range []struct {
		daemon           string
		err              error
		joins, permanent bool
	}{
		{"controller", etcdraft.ErrOlderCopy, true, true},
		{"controller", &etcdraft.DamageError{}, true, true},
		{"controller", foreign, true, false},
		{"agent", foreign, false, false},
		{"controller", errors.New("open /data/--join: no such file"), false, false},
	} {
		err := startError(c.daemon, "/data", c.err)
		joins, permanent := strings.Contains(err.Error(), "replace peers"), errors.As(err, new(PermanentError))
		if joins != c.joins || permanent != c.permanent {
			t.Errorf("%v: joins is %t, and permanent is %t", err, joins, permanent)
		}
	}
}
