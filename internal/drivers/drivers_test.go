package drivers

import (
	"reflect"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
)

// Each shipped Redis recipe stops only its own systemd unit.
func TestStopNamesTheUnit(t *testing.T) {
	stops := func(address string) func(partition, unit string) bool {
		h, err := Open(address, Node{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(h.Close)
		return h.StopsUnit
	}
	for _, tc := range []struct {
		file, unit string
		want       bool
	}{
		{"redis-server.yaml", "redis-server.service", true},
		{"redis-server.yaml", "redis-redis-main-0.service", false},
		{"redis.yaml", "redis-server.service", false},
		{"redis.yaml", "redis-redis-main-0.service", true},
	} {
		if got := stops("exec:../../deploy/stores/"+tc.file)("redis-main/0", tc.unit); got != tc.want {
			t.Errorf("%s stops %s: %t", tc.file, tc.unit, got)
		}
	}
	if stops("unix:/run/tenants.sock") != nil {
		t.Error("a driver in another process has no stop command")
	}
}

// The agent skips an extra hook that is nil, so one that its driver does not set would silently disable a check.
func TestEveryExtraHookHasADriver(t *testing.T) {
	set := map[string]bool{}
	for _, address := range []string{"postgresql", "redis", "compose"} {
		h, err := Open(address, Node{Host: "127.0.0.1", StateDir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(h.Close)
		for field, hook := range reflect.ValueOf(contract.Resolve(h.Driver).Extras).Fields() {
			set[field.Name] = set[field.Name] || !hook.IsNil()
		}
	}
	for field := range reflect.TypeFor[contract.Extras]().Fields() {
		if !set[field.Name] {
			t.Errorf("no built-in driver sets Extras.%s", field.Name)
		}
	}
}
