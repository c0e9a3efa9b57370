package cli

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/settingtext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) settingsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "settings",
		Short: "Show and change runtime settings",
		Long: `Show and change runtime settings. They are replicated, reach every agent within a heartbeat, and apply
to in-flight moves immediately.
`,
	}
	for _, x := range cluster.AllSettings {
		cmd.Long += fmt.Sprintf("\n  %-20s %s", x.Name, x.Help)
	}
	get := &cobra.Command{
		Use:     "get",
		Short:   "Print all settings",
		Example: "  naradctl-plane cluster settings get",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return show(cmd.Context(), a, clients.GetSettings,
				&planev1.GetSettingsRequest{}, func(w io.Writer, m *planev1.GetSettingsResponse) {
					settingsTable(w, m.GetSettings())
				})
		},
	}
	set := &cobra.Command{
		Use:   "set KEY=VALUE…",
		Short: "Change settings",
		Long: `Change settings atomically. Values use the formats that "cluster settings get" prints: a size such as
50MiB, a duration such as 250ms or 2m, an integer, true or false.`,
		Example: `  naradctl-plane cluster settings set copy_rate_per_node=50MiB max_in_flight_moves=4
  naradctl-plane cluster settings set balance_by=bytes
  naradctl-plane cluster settings set rebalance_paused=true
  naradctl-plane cluster settings set rebalance_window="Mon-Fri 22:00-06:00 Europe/Berlin"
  naradctl-plane cluster settings set force_promote_after=0s   # never promote
  naradctl-plane cluster settings set copy_rate_per_node=unlimited`,
		RunE: func(cmd *cobra.Command, args []string) error {
			patch, err := parseSettings(args)
			if err != nil {
				return withCode(codeUsage, err)
			}
			if err := a.checkPlacementSupport(cmd.Context(), patch.GetRebalanceWindow() != ""); err != nil {
				return err
			}
			req := &planev1.UpdateSettingsRequest{Settings: patch}
			return show(cmd.Context(), a, clients.UpdateSettings,
				req, func(w io.Writer, m *planev1.UpdateSettingsResponse) {
					settingsChanged(w, m.GetPrevious(), m.GetSettings())
				})
		},
	}
	cmd.AddCommand(get, set)
	return cmd
}

func settingsTable(w io.Writer, s *planev1.Settings) {
	m := s.ProtoReflect()
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		row(w, string(fields.Get(i).Name()), settingtext.Value(m, fields.Get(i)))
	}
}

// settingsChanged prints the old and new value of each changed setting.
func settingsChanged(w io.Writer, old, s *planev1.Settings) {
	before, m := old.ProtoReflect(), s.ProtoReflect()
	fields := m.Descriptor().Fields()
	changed := false
	for i := range fields.Len() {
		f := fields.Get(i)
		if settingtext.Value(before, f) != settingtext.Value(m, f) {
			changed = true
			cmdline.Fprintln(w, settingtext.Change(before, m, f))
		}
	}
	if !changed {
		cmdline.Fprintln(w, "nothing was changed: the settings already have these values")
	}
}

// parseChoice is the inverse of settingtext.Choice. It also accepts the API name, as printed in JSON.
func parseChoice(f protoreflect.FieldDescriptor, text string) (protoreflect.Value, error) {
	var names []string
	values := f.Enum().Values()
	for i := 1; i < values.Len(); i++ {
		name := settingtext.Choice(f, values.Get(i))
		if strings.EqualFold(text, name) || strings.EqualFold(text, string(values.Get(i).Name())) {
			return protoreflect.ValueOfEnum(values.Get(i).Number()), nil
		}
		names = append(names, name)
	}
	return protoreflect.Value{}, fmt.Errorf("%q is not %s", text, strings.Join(names, " or "))
}

// parseSettings converts KEY=VALUE arguments to a patch. The keys are the message's fields, so a new setting needs no
// code here. It accepts the values that "settings get" prints in any format.
func parseSettings(args []string) (*planev1.Settings, error) {
	s := &planev1.Settings{}
	m := s.ProtoReflect()
	for i, arg := range args {
		k, v, ok := strings.Cut(arg, "=")
		f, err := settingOf(m.Descriptor().Fields(), strings.TrimSpace(k))
		if err != nil {
			return nil, err
		}
		if !ok {
			return nil, fmt.Errorf("%s has no value: write %s", f.Name(), assignment(f, args[i+1:]))
		}
		if m.Has(f) {
			return nil, fmt.Errorf("%s is given twice", f.Name())
		}
		value, err := parseSetting(f, strings.TrimSpace(v))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.Name(), err)
		}
		m.Set(f, value)
	}
	return s, nil
}

// settingOf finds a setting by its protobuf or JSON name.
func settingOf(fields protoreflect.FieldDescriptors, name string) (protoreflect.FieldDescriptor, error) {
	var names []string
	for i := range fields.Len() {
		f := fields.Get(i)
		if config.IsKeyword(name, string(f.Name()), f.JSONName()) {
			return f, nil
		}
		names = append(names, string(f.Name()))
	}
	if keys := configKeysNamed(name); len(keys) > 0 {
		return nil, fmt.Errorf("%s is a configuration key, not a runtime setting: "+
			"set %s in each daemon's configuration file, and restart the daemon", name, strings.Join(keys, " or "))
	}
	return nil, fmt.Errorf("there is no setting %q%s (the settings are %s)",
		name, config.DidYouMean(name, names), strings.Join(names, ", "))
}

// configKeysNamed returns the configuration keys that name may mean. The section is optional, and name may be spelled
// like a flag or a JSON field.
func configKeysNamed(name string) (found []string) {
	plain := strings.NewReplacer("_", "", "-", "", ".", "").Replace
	for _, key := range config.Keys() {
		if config.IsKeyword(plain(name), plain(key), plain(key[strings.IndexByte(key, '.')+1:])) {
			found = append(found, key)
		}
	}
	return found
}

// assignment suggests KEY=VALUE for a key without "=", using the next argument as the value if there is one.
func assignment(f protoreflect.FieldDescriptor, rest []string) string {
	for len(rest) > 0 && (rest[0] == "=" || rest[0] == ":") {
		rest = rest[1:]
	}
	if len(rest) == 0 || strings.Contains(rest[0], "=") {
		return string(f.Name()) + "=VALUE"
	}
	return string(f.Name()) + "=" + rest[0]
}

func parseSetting(f protoreflect.FieldDescriptor, v string) (protoreflect.Value, error) {
	switch f.Kind() {
	case protoreflect.EnumKind:
		return parseChoice(f, v)
	case protoreflect.StringKind:
		if strings.EqualFold(v, settingtext.Always) {
			v = ""
		}
		return protoreflect.ValueOfString(strings.Join(strings.Fields(v), " ")), nil
	case protoreflect.BoolKind:
		b, err := config.ParseBool(v)
		return protoreflect.ValueOfBool(b), err
	case protoreflect.Uint32Kind:
		if settingtext.IsPercent(f) {
			v = strings.TrimSpace(strings.TrimSuffix(v, "%"))
		}
		n, err := strconv.ParseUint(v, 10, 32)
		if err != nil {
			return protoreflect.Value{}, fmt.Errorf("%q is not a whole number", v)
		}
		return protoreflect.ValueOfUint32(uint32(n)), nil
	case protoreflect.Uint64Kind:
		if config.IsKeyword(v, settingtext.Unlimited) {
			return protoreflect.ValueOfUint64(0), nil
		}
		if settingtext.IsRate(f) {
			v = strings.TrimSuffix(strings.TrimSuffix(v, "/s"), "/S")
		}
		n, err := config.ParseSize(v)
		return protoreflect.ValueOfUint64(n), err
	default:
		d, err := config.ParseDuration(v)
		return protoreflect.ValueOfMessage(durationpb.New(d).ProtoReflect()), err
	}
}
