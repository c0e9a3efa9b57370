package daemon

import (
	"errors"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"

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

func TestDamageLeadsToItsRunbook(t *testing.T) {
	for _, c := range []struct {
		daemon string
		err    error
		page   string
	}{
		{"controller", &etcdraft.DamageError{}, "lost-controller.md"},
		{"controller", pebble.ErrCorruption, "lost-controller.md"},
		{"controller", syscall.EIO, "lost-controller.md"},
		{"controller", stateError{errors.New("applied index is damaged")}, "lost-controller.md"},
		{"controller", stateError{syscall.EACCES}, ""},
		{"agent", pebble.ErrCorruption, "read-only-disk.md"},
		{"agent", syscall.EMFILE, ""},
	} {
		text := startError(c.daemon, "/data", c.err).Error()
		if got := regexp.MustCompile(`[\w-]+\.md`).FindString(text); got != c.page {
			t.Errorf("%s, want %q", text, c.page)
		}
	}
}
