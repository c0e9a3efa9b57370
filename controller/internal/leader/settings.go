package leader

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// SettingsService reads and updates the cluster settings.
type SettingsService struct {
	*core
}

// GetSettings returns the cluster settings. Any controller serves it.
func (s *SettingsService) GetSettings(
	ctx context.Context, _ *planev1.GetSettingsRequest,
) (*planev1.GetSettingsResponse, error) {
	if err := s.Barrier(ctx); err != nil {
		return nil, err
	}
	res := &planev1.GetSettingsResponse{}
	s.machine.Read(func(r fsm.Reader) {
		res.Revision, res.Settings = uint64(r.Revision()), wire.SettingsToProto(r.Settings())
	})
	return res, nil
}

// UpdateSettings changes the settings that are present in the request.
func (s *SettingsService) UpdateSettings(
	ctx context.Context, req *planev1.UpdateSettingsRequest,
) (*planev1.UpdateSettingsResponse, error) {
	id, bad := requestID(ctx, req)
	done, err := s.lead(ctx, checkSettings(req.GetSettings()), bad)
	if err != nil {
		return nil, err
	}
	defer done()
	old := fsm.Get(s.machine, fsm.Reader.Settings)
	set := wire.ApplySettings(old, req.GetSettings())
	set.RebalanceWindow = withCanonicalZone(set.RebalanceWindow)
	if err := cmp.Or(set.Validate(), windowAt(set, s.now()).Err); err != nil {
		return nil, err
	}
	r, err := s.commit(ctx, id, &storagev1.SetSettings{Settings: fsm.SettingsRecord(set)})
	return &planev1.UpdateSettingsResponse{
		Revision: uint64(r.Revision), Settings: wire.SettingsToProto(set), Previous: wire.SettingsToProto(old),
	}, err
}

// checkSettings refuses missing settings and malformed durations.
func checkSettings(p *planev1.Settings) error {
	if p == nil {
		return cluster.Invalid("settings", "is missing")
	}
	var err error
	m := p.ProtoReflect()
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if f.Kind() != protoreflect.MessageKind {
			return true
		}
		if d, ok := v.Message().Interface().(*durationpb.Duration); ok {
			if bad := d.CheckValid(); bad != nil {
				err = cluster.Invalid(string(f.Name()), "%v", bad)
			}
		}
		return err == nil
	})
	return err
}
