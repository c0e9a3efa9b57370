package wire

import (
	"math"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// SettingsToProto sets every field.
func SettingsToProto(s cluster.Settings) *planev1.Settings {
	out := &planev1.Settings{}
	m := out.ProtoReflect()
	for _, x := range cluster.AllSettings {
		f := m.Descriptor().Fields().ByName(protoreflect.Name(x.Name))
		switch v := x.Of(&s).(type) {
		case *uint32:
			m.Set(f, protoreflect.ValueOfUint32(*v))
		case *cluster.Bytes:
			m.Set(f, protoreflect.ValueOfUint64(uint64(*v)))
		case *time.Duration:
			m.Set(f, protoreflect.ValueOfMessage(durationpb.New(*v).ProtoReflect()))
		case *bool:
			m.Set(f, protoreflect.ValueOfBool(*v))
		case *string:
			m.Set(f, protoreflect.ValueOfString(*v))
		case *cluster.BalanceBy:
			m.Set(f, protoreflect.ValueOfEnum(protoreflect.EnumNumber(*v)))
		}
	}
	return out
}

// SettingsFromProto reads a complete message; an absent field is zero.
func SettingsFromProto(s *planev1.Settings) cluster.Settings {
	// Older controllers do not send this setting, and zero would end the wait.
	return ApplySettings(cluster.Settings{ReclaimAdoptedAfter: cluster.DefaultSettings().ReclaimAdoptedAfter}, s)
}

// ApplySettings returns base with the fields that are present in patch. It does not validate.
func ApplySettings(base cluster.Settings, patch *planev1.Settings) cluster.Settings {
	m := patch.ProtoReflect()
	for _, x := range cluster.AllSettings {
		f := m.Descriptor().Fields().ByName(protoreflect.Name(x.Name))
		if !m.Has(f) {
			continue
		}
		switch v := x.Of(&base).(type) {
		case *uint32:
			*v = uint32(m.Get(f).Uint())
		case *cluster.Bytes:
			*v = cluster.Bytes(m.Get(f).Uint())
		case *time.Duration:
			*v = m.Get(f).Message().Interface().(*durationpb.Duration).AsDuration()
		case *bool:
			*v = m.Get(f).Bool()
		case *string:
			*v = m.Get(f).String()
		case *cluster.BalanceBy:
			// Clamp, so that an unknown value fails validation instead of wrapping to a valid one.
			*v = cluster.BalanceBy(min(uint32(patch.GetBalanceBy()), math.MaxUint8))
		}
	}
	return base
}
