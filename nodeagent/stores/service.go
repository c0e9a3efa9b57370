package stores

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	"google.golang.org/protobuf/types/known/durationpb"
)

// Register registers the directory, host, reachability and supervisor services, which the leader calls.
func (s *Stores) Register(server *connect.Server) {
	nodev1connect.RegisterDirectoryServiceHandler(server, service{s})
	nodev1connect.RegisterHostServiceHandler(server, service{s})
	nodev1connect.RegisterReachabilityServiceHandler(server, service{s})
	nodev1connect.RegisterSupervisorServiceHandler(server, service{s})
}

// service implements nodev1connect.DirectoryServiceHandler, HostServiceHandler, ReachabilityServiceHandler and
// SupervisorServiceHandler.
type service struct{ s *Stores }

func (h service) InspectDirectory(
	ctx context.Context, req *nodev1.InspectDirectoryRequest,
) (*nodev1.InspectDirectoryResponse, error) {
	other, err := h.s.other(req.GetStore())
	if err != nil {
		return nil, err
	}
	var users, hindrances []string
	var unit string
	partition := cluster.FormatPartition(req.GetTopic(), req.GetIndex())
	services, shards := other.abilities.Directory, other.abilities.Shards
	if shards != nil && len(req.GetShards()) > 0 {
		return inspectShards(ctx, shards, req), nil
	}
	if services != nil && req.GetStandby() {
		dir, move, followed, err := services.FindStandby(partition)
		if err != nil {
			return nil, err
		}
		defects, err := services.StandbyDefects(partition, move)
		if defects != "" {
			hindrances = []string{"this standby is incomplete, so check it against a backup; its move had reported: " +
				defects}
		}
		return &nodev1.InspectDirectoryResponse{
			StandbyDirectory: dir, StandbyMoveId: uint64(move), StandbyAge: durationpb.New(time.Since(followed)),
			Hindrances: hindrances,
		}, err
	}
	switch {
	case req.GetRestored() && req.GetReadOnly() && services != nil:
		users, hindrances, err = services.PreviewRestored(ctx, partition, req.GetDirectory())
	case req.GetRestored() && !req.GetReadOnly():
		users, hindrances, err = other.InspectRestored(ctx, partition, req.GetDirectory())
	default:
		users, hindrances, err = other.Inspect(ctx, req.GetTopic(), req.GetDirectory())
		if services != nil && err == nil {
			var unitErr error
			if unit, unitErr = services.InspectUnit(ctx, req.GetTopic(), req.GetDirectory()); req.GetKeepUnit() {
				hindrances, err = services.WithoutAutostart(hindrances, unit), unitErr
			}
		}
	}
	return &nodev1.InspectDirectoryResponse{
		Users: users, Hindrances: hindrances, KeepPath: services != nil && services.KeepsPath(), Unit: unit,
		CheckCloses: shards != nil && req.GetRestored() && req.GetDirectory() != "" && shards.CheckCloses(partition),
	}, err
}

func inspectShards(
	ctx context.Context, store extension.ShardStore, req *nodev1.InspectDirectoryRequest,
) *nodev1.InspectDirectoryResponse {
	text := func(err error) string {
		if err == nil {
			return ""
		}
		return strings.ToValidUTF8(err.Error(), "?")
	}
	shards, err := store.InspectShards(ctx, req.GetTopic(), req.GetShards())
	res := &nodev1.InspectDirectoryResponse{
		Shards: map[uint32]*nodev1.InspectedShard{}, StoreProblem: text(err), External: store.HasExternalDriver(),
	}
	for index, shard := range shards {
		res.Shards[index] = &nodev1.InspectedShard{
			Problem: text(shard.Err), Users: shard.Users, Hindrances: shard.Hindrances, DirectoryId: shard.DirectoryID,
		}
	}
	return res
}

func (h service) ReleasePartition(
	_ context.Context, req *nodev1.ReleasePartitionRequest,
) (*nodev1.ReleasePartitionResponse, error) {
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	t, known := h.s.topic(p.Topic)
	if !known {
		return nil, cluster.Unavailable(cluster.CauseMetadataPending,
			"the topic of partition %s is not known here yet", p)
	}
	other, err := h.s.other(t.Store)
	if err != nil {
		return nil, err
	}
	dir, err := other.Release(p)
	res := &nodev1.ReleasePartitionResponse{Directory: dir}
	if store := other.abilities.Directory; store != nil && err == nil {
		res.Steps = stepsToProto(store.HandOver(p))
		res.Closed = other.abilities.Shards != nil && other.abilities.Shards.HasExternalDriver()
	}
	return res, err
}

func (h service) Restart(_ context.Context, req *nodev1.RestartRequest) (*nodev1.RestartResponse, error) {
	store, err := h.s.hosted(req.GetStore())
	if err != nil {
		return nil, err
	}
	p := cluster.PartitionID{Topic: cluster.TopicID(req.GetTopicId()), Index: req.GetIndex()}
	took, wasDown, err := store.Restart(p, req.GetRequestId())
	return &nodev1.RestartResponse{Duration: durationpb.New(took), WasDown: wasDown}, err
}

// Released lists the directories, in all stores, that hold the files of released partitions.
func (s *Stores) Released() (dirs []string) {
	for _, name := range slices.Sorted(maps.Keys(s.others)) {
		dirs = append(dirs, s.others[name].Released()...)
	}
	return dirs
}

// ForeignDirectories lists where the stores keep the files of old copies that no move has copied. If the node is
// leaving, it first sets aside such files from the remaining old copies. It is meant for this module's packages.
func (s *Stores) ForeignDirectories(leaving bool) (dirs []string) {
	for _, other := range s.others {
		if st := other.abilities.FormerHost; st != nil {
			if leaving {
				dirs = append(dirs, st.SetAsideForeign()...)
			}
			dirs = append(dirs, st.ForeignDirectories()...)
		}
	}
	slices.Sort(dirs)
	return dirs
}

// other returns the non-log store with the given name.
func (s *Stores) other(name string) (otherStore, error) {
	if o, ok := s.others[name]; ok {
		return o, nil
	}
	has := "none"
	if len(s.others) > 0 {
		has = strings.Join(slices.Sorted(maps.Keys(s.others)), ", ")
	}
	return otherStore{}, cluster.Invalid("store",
		"the agent's configuration has no store %s other than the log; it has %s", name, has)
}
