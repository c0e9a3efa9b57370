package fsm

import (
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Every field of the stored types survives encoding and decoding. Reflection covers newly added fields.
func TestStoredFieldsRoundTrip(t *testing.T) {
	checkRoundTrip(t, nodeRecord, node)
	checkRoundTrip(t, TopicRecord, topic)
	checkRoundTrip(t, assignmentRecord, assignment)
	checkRoundTrip(t, outcomeRecord, outcome)
	checkRoundTrip(t, endedRecord, ended)
	checkRoundTrip(t, SettingsRecord, settings)
	checkRoundTrip(t, controllerRecord, controller)
}

func checkRoundTrip[V any, R proto.Message](t *testing.T, store func(V) R, load func(R) V) {
	t.Helper()
	at := rapid.Custom(func(t *rapid.T) time.Time {
		return time.Unix(0, rapid.Int64Range(1, 1<<61).Draw(t, "nanoseconds")).UTC()
	})
	set := rapid.Uint32Range(1, 100) // zero would decode as the default, because older releases lacked the setting
	gen := rapid.MakeCustom[V](rapid.MakeConfig{
		Types: map[reflect.Type]*rapid.Generator[any]{reflect.TypeFor[time.Time](): at.AsAny()},
		Fields: map[reflect.Type]map[string]*rapid.Generator[any]{reflect.TypeFor[cluster.Settings](): {
			"MaxAwayPercent": set.AsAny(), "BalanceBy": rapid.Just(cluster.BalanceByBytes).AsAny(),
		}},
	})
	rapid.Check(t, func(t *rapid.T) {
		want := gen.Draw(t, "value")
		if d := cmp.Diff(want, load(store(want)), cmpopts.EquateEmpty()); d != "" {
			t.Fatalf("%T (-stored +loaded):\n%s", want, d)
		}
	})
}
