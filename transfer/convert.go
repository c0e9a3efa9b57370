package transfer

import (
	"encoding/json"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func moveRef(p cluster.PartitionID, move cluster.MoveID) *nodev1.MoveRef {
	return &nodev1.MoveRef{TopicId: uint64(p.Topic), Index: p.Index, MoveId: uint64(move)}
}

func refOf(r *nodev1.MoveRef) (cluster.PartitionID, cluster.MoveID, error) {
	p := cluster.PartitionID{Topic: cluster.TopicID(r.GetTopicId()), Index: r.GetIndex()}
	if r.GetTopicId() == 0 || r.GetMoveId() == 0 {
		return p, 0, cluster.Invalid("move", "topic and move id must be set")
	}
	return p, cluster.MoveID(r.GetMoveId()), nil
}

func filesToProto(files []store.File) []*nodev1.ManifestFile {
	out := make([]*nodev1.ManifestFile, len(files))
	for i, f := range files {
		out[i] = &nodev1.ManifestFile{
			Name: f.Name, Identity: f.Identity, Size: uint64(f.Size), BaseOffset: uint64(f.BaseOffset),
			Sealed: f.Sealed, BlockDigests: f.Blocks, LastRecordTime: f.LastRecordTime,
		}
		for _, h := range f.Holes {
			out[i].Holes = append(out[i].Holes, &nodev1.OffsetRange{From: uint64(h.From), To: uint64(h.To)})
		}
	}
	return out
}

func filesFromProto(files []*nodev1.ManifestFile) []store.File {
	out := make([]store.File, len(files))
	for i, f := range files {
		out[i] = store.File{
			Name: f.GetName(), Identity: f.GetIdentity(), Size: cluster.Bytes(f.GetSize()),
			BaseOffset: cluster.Offset(f.GetBaseOffset()), Sealed: f.GetSealed(), Blocks: f.GetBlockDigests(),
			LastRecordTime: f.GetLastRecordTime(),
		}
		for _, h := range f.GetHoles() {
			out[i].Holes = append(out[i].Holes, store.Hole{From: int64(h.GetFrom()), To: int64(h.GetTo())})
		}
	}
	return out
}

func manifestToProto(m store.Manifest) *nodev1.PartitionManifest {
	out := &nodev1.PartitionManifest{
		Files: filesToProto(m.Files), LogEndOffset: uint64(m.LEO), HighWatermark: uint64(m.HWM),
		LogStartOffset: uint64(m.LogStart),
	}
	if m.Pause > 0 {
		out.Pause = durationpb.New(m.Pause)
	}
	if r := m.Replication; r != nil {
		out.Replication = &nodev1.ReplicationState{Position: r.Position, History: r.History, Spec: r.Spec}
	}
	more := make(map[string]store.GroupProgress, len(m.Progress))
	for _, g := range m.Progress {
		more[g.Group] = g
	}
	for _, g := range m.Groups {
		to := &nodev1.GroupOffset{Group: g.Group, Offset: uint64(g.Offset)}
		for _, r := range more[g.Group].Acked {
			to.Acked = append(to.Acked, &nodev1.OffsetRange{From: uint64(r.From), To: uint64(r.To)})
		}
		if idle := more[g.Group].Idle; idle > 0 {
			to.Idle = durationpb.New(idle)
		}
		out.Groups = append(out.Groups, to)
	}
	return out
}

// manifestFromProto decodes a manifest and validates what later code relies on, such as plain file names and consistent
// offsets.
func manifestFromProto(m *nodev1.PartitionManifest) (store.Manifest, error) {
	out := store.Manifest{
		Files: filesFromProto(m.GetFiles()), LEO: cluster.Offset(m.GetLogEndOffset()),
		HWM: cluster.Offset(m.GetHighWatermark()), LogStart: cluster.Offset(m.GetLogStartOffset()),
		Pause: m.GetPause().AsDuration(),
	}
	if m == nil || out.HWM > out.LEO || out.LogStart > out.LEO {
		return out, cluster.Errorf(cluster.ReasonCorrupt, "manifest: log start %d, high watermark %d, end %d",
			out.LogStart, out.HWM, out.LEO)
	}
	if r := m.GetReplication(); r != nil {
		out.Replication = &store.Replication{Position: r.GetPosition(), History: r.GetHistory(), Spec: r.GetSpec()}
	}
	seen := make(map[string]bool, len(out.Files))
	for _, f := range out.Files {
		blocks := int((f.Size + store.BlockSize - 1) / store.BlockSize)
		switch {
		case !plainName(f.Name) || seen[f.Name]:
			return out, cluster.Errorf(cluster.ReasonCorrupt, "manifest: file name %q", f.Name)
		case f.Size > math.MaxInt64:
			return out, cluster.Errorf(cluster.ReasonCorrupt, "manifest: %s has %d bytes, more than a file can have",
				f.Name, uint64(f.Size))
		case !validHoles(f):
			return out, cluster.Errorf(cluster.ReasonCorrupt, "manifest: %s has invalid holes", f.Name)
		case f.Blocks != nil && len(f.Blocks) != blocks:
			return out, cluster.Errorf(cluster.ReasonCorrupt, "manifest: %s has %d digests for %d bytes",
				f.Name, len(f.Blocks), f.Size)
		}
		seen[f.Name] = true
	}
	for _, g := range m.GetGroups() {
		out.Groups = append(out.Groups, store.GroupOffset{Group: g.GetGroup(), Offset: cluster.Offset(g.GetOffset())})
		more := store.GroupProgress{Group: g.GetGroup(), Idle: max(g.GetIdle().AsDuration(), 0)}
		for _, r := range g.GetAcked() {
			more.Acked = append(more.Acked, cluster.OffsetRange{
				From: cluster.Offset(r.GetFrom()), To: cluster.Offset(r.GetTo()),
			})
		}
		if !more.Acked.Valid(0, out.HWM) {
			return out, cluster.Errorf(cluster.ReasonCorrupt, "manifest: group %q has invalid acknowledged ranges",
				more.Group)
		}
		if more.Acked != nil || more.Idle > 0 {
			out.Progress = append(out.Progress, more)
		}
	}
	return out, nil
}

func validHoles(f store.File) bool {
	end := int64(0)
	for _, h := range f.Holes {
		if h.From < end || h.To <= h.From {
			return false
		}
		end = h.To
	}
	return end <= int64(f.Size)
}

// plainName reports whether name is a file name that cannot escape its directory.
func plainName(name string) bool {
	if name == "" || len(name) > maxNameBytes || name[0] == '.' {
		return false
	}
	for _, r := range name {
		if r == '/' || r == '\\' || r < ' ' {
			return false
		}
	}
	return true
}

// journaledManifest is the journal's form of a manifest, stored as metaVersion followed by JSON. It is converted from
// store.Manifest, so a new field there must be added here, and either stored or omitted.
type journaledManifest struct {
	Files    []store.File          `json:"files,omitempty"` // without their digests
	LEO      cluster.Offset        `json:"leo"`
	HWM      cluster.Offset        `json:"hwm"`
	LogStart cluster.Offset        `json:"log_start"`
	Groups   []store.GroupOffset   `json:"groups,omitempty"`
	Progress []store.GroupProgress `json:"progress,omitempty"`
	Pause    time.Duration         `json:"-"`
	Tree     *store.Tree           `json:"-"`
	// Replication may contain secrets, and a standby is never promoted without its source.
	Replication *store.Replication `json:"-"`
}

const metaVersion = 1

func encodeMeta(m store.Manifest) ([]byte, error) {
	m.Files = slices.Clone(m.Files)
	for i := range m.Files {
		m.Files[i].Blocks = nil
	}
	b, err := json.Marshal(journaledManifest(m))
	return append([]byte{metaVersion}, b...), err
}

func decodeMeta(b []byte) (store.Manifest, error) {
	var m journaledManifest
	if len(b) == 0 || b[0] != metaVersion {
		return store.Manifest{}, cluster.Errorf(cluster.ReasonCorrupt, "manifest record: unknown format")
	}
	if err := json.Unmarshal(b[1:], &m); err != nil {
		return store.Manifest{}, cluster.Errorf(cluster.ReasonCorrupt, "manifest record: %v", err)
	}
	return store.Manifest(m), nil
}

func planToProto(p store.Plan) *planev1.MoveForecast {
	return &planev1.MoveForecast{
		Warm: p.Warm, FallbackReason: p.Reason, Pause: durationpb.New(p.Pause), Blockers: p.Blockers, Notes: p.Notes,
	}
}

func planFromProto(p *planev1.MoveForecast) store.Plan {
	return store.Plan{
		Warm: p.GetWarm(), Reason: p.GetFallbackReason(), Pause: p.GetPause().AsDuration(), Blockers: p.GetBlockers(),
		Notes: p.GetNotes(),
	}
}

func offerToProto(o *store.Offer) *nodev1.MoveOffer {
	if o == nil {
		return nil
	}
	return &nodev1.MoveOffer{
		Plan: planToProto(o.Plan), Fallback: planToProto(o.Fallback), Bytes: uint64(o.Bytes), Spec: o.Spec,
		ReplacedAfterMoveId: uint64(o.Replaced),
	}
}

func offerFromProto(o *nodev1.MoveOffer) store.Offer {
	return store.Offer{
		Plan: planFromProto(o.GetPlan()), Fallback: planFromProto(o.GetFallback()),
		Bytes: cluster.Bytes(o.GetBytes()), Spec: o.GetSpec(), Replaced: cluster.MoveID(o.GetReplacedAfterMoveId()),
	}
}
