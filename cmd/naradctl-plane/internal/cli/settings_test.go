package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"text/tabwriter"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// withEverySetting returns settings in which every field is derived from n.
func withEverySetting(n uint64) *planev1.Settings {
	s := &planev1.Settings{}
	m := s.ProtoReflect()
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		var v protoreflect.Value
		switch f.Kind() {
		case protoreflect.EnumKind:
			v = protoreflect.ValueOfEnum(protoreflect.EnumNumber(1 + n%2))
		case protoreflect.BoolKind:
			v = protoreflect.ValueOfBool(n%2 == 1)
		case protoreflect.StringKind:
			v = protoreflect.ValueOfString([]string{"", "Mon-Fri 22:00-06:00; Sun Europe/Berlin"}[n%2])
		case protoreflect.Uint32Kind:
			v = protoreflect.ValueOfUint32(uint32(n))
		case protoreflect.Uint64Kind:
			v = protoreflect.ValueOfUint64(n)
		default:
			v = protoreflect.ValueOfMessage((&durationpb.Duration{
				Seconds: int64(n) / 1000, Nanos: int32(n%1000) * 1e6,
			}).ProtoReflect())
		}
		m.Set(f, v)
	}
	return s
}

// Every setting can be set back to the value printed in any output format.
func TestPrintedSettingsCanBeSet(t *testing.T) {
	for _, n := range []uint64{0, 1, 90, 1536, 4 << 20, 4_300_000, 50<<20 + 1, 3 << 30} {
		want := withEverySetting(n)
		var table bytes.Buffer
		tw := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
		settingsTable(tw, want)
		must.OK(t, tw.Flush())
		printed := map[string][]string{}
		for line := range strings.Lines(table.String()) {
			k, v, _ := strings.Cut(strings.TrimSpace(line), " ")
			printed["table"] = append(printed["table"], k+"="+strings.TrimSpace(v))
		}
		for format, read := range map[string]struct {
			write     func(*bytes.Buffer) error
			unmarshal func([]byte, any) error
		}{
			"json": {func(b *bytes.Buffer) error { return writeJSON(b, want) }, json.Unmarshal},
			"yaml": {func(b *bytes.Buffer) error { return writeYAML(b, want) }, yaml.Unmarshal},
		} {
			var b bytes.Buffer
			must.OK(t, read.write(&b))
			var doc map[string]any
			must.OK(t, read.unmarshal(b.Bytes(), &doc))
			for k, v := range doc {
				if f, ok := v.(float64); ok {
					v = uint64(f)
				}
				printed[format] = append(printed[format], fmt.Sprintf("%s=%v", k, v))
			}
		}
		for format, args := range printed {
			got, err := parseSettings(args)
			if err != nil || !proto.Equal(got, want) {
				t.Errorf("%s of %d: %v\nset %q\ngot  %v\nwant %v", format, n, err, args, got, want)
			}
		}
	}
}

// Each refusal names the setting, the value and the remedy.
func TestSettingsSayWhatToWrite(t *testing.T) {
	for args, want := range map[string]string{
		"max_in_flight=4":           `there is no setting "max_in_flight"; did you mean max_in_flight_moves? (the settings are max_in_flight_moves, `,
		"dead_after=1m":             "is a configuration key, not a runtime setting: set controller.dead_after in",
		"controller.lease-ttl=5s":   "set controller.lease_ttl in",
		"lag_byte=4":                "did you mean lag_bytes?",
		"speed=1":                   `there is no setting "speed" (the settings are`,
		"lag_bytes=1,5MiB":          `lag_bytes: "1,5MiB" is not a size: the comma may separate thousands or decimals; write 1.5MiB or 15MiB`,
		"lag_bytes 4MiB":            "lag_bytes has no value: write lag_bytes=4MiB",
		"lag_bytes = 4MiB":          "write lag_bytes=4MiB",
		"lag_bytes":                 "write lag_bytes=VALUE",
		"lag_bytes=":                "lag_bytes: is empty: write a size",
		"max_passes=4 max_passes=5": "max_passes is given twice",
		"freeze_budget=50": "freeze_budget: \"50\" is not a duration: it has no unit; " +
			"write 50s for seconds or 50ms for milliseconds",
		"balance_by=size":               `balance_by: "size" is not partitions or bytes`,
		"rebalance_paused=perhaps":      `rebalance_paused: "perhaps" is not true or false`,
		"max_passes=1,000":              `max_passes: "1,000" is not a whole number`,
		"force_promote_after=unlimited": `force_promote_after: "unlimited" is not a duration`,
	} {
		if _, err := parseSettings(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
}
