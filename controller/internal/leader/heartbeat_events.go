package leader

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// The limits on what an agent reports about its copies in one heartbeat.
const (
	maxReportedCopies = 100
	maxReportedText   = 4096
)

// recordEvents writes the events for the copies that a node has deleted and the replaced files that it has accepted,
// and reports whether the node may stop reporting them. Below their feature levels, both appear only in the agent's
// log.
func (s *AgentService) recordEvents(ctx context.Context, req *planev1.HeartbeatRequest) bool {
	deletions, replaced := req.GetDeletions(), req.GetReplacedFiles()
	if len(replaced) > 0 && !s.has(feature.ReplacedFilesEvents) {
		replaced = nil
	}
	if len(deletions)+len(replaced) == 0 {
		return true
	}
	notes := &storagev1.NoteEvents{}
	s.machine.Read(func(r fsm.Reader) {
		names := map[uint64]string{}
		for _, d := range deletions[:min(len(deletions), maxReportedCopies)] {
			topic := d.GetPartition().GetTopicId()
			if names[topic] == "" {
				names[topic] = topicName(r, cluster.TopicID(topic))
			}
			notes.Events = append(notes.Events, deletionEvent(req.GetNodeId(), names[topic], d))
		}
		notes.Events = append(notes.Events, replacementEvents(r, req.GetNodeId(), replaced)...)
	})
	if s.Level() < fsm.LevelOf(fsm.Command(notes)) {
		return true
	}
	// A slow log must not cost the node its lease.
	ctx, cancel := context.WithTimeout(asAgent(ctx, cluster.NodeID(req.GetNodeId())), s.cfg.LeaseTTL/20)
	defer cancel()
	_, err := s.commit(ctx, "", notes)
	if err != nil {
		s.log.Info("cannot record a node's events yet", zap.String("node", req.GetNodeId()), zap.Error(err))
	}
	return err == nil
}

func deletionEvent(node, topic string, d *planev1.CopyDeletion) *storagev1.NoteEvent {
	result := fmt.Sprintf("copy %d (%s) deleted from %s", d.GetIdentity(), humanize.IBytes(d.GetBytes()), node)
	if dir := d.GetDirectory(); dir != "" {
		result += ": " + clipReported(dir)
	}
	return &storagev1.NoteEvent{
		Kind: uint32(cluster.EventCopyDeleted), Subject: cluster.FormatPartition(topic, d.GetPartition().GetIndex()),
		Nodes: []string{node}, Reason: clipReported(d.GetEvidence()), Result: result,
	}
}

// replacementEvents returns one event for each topic with replaced files. A larger disk for thousands of shards would
// otherwise displace all other events. The result includes the time, because the state machine skips a repeated result.
func replacementEvents(r fsm.Reader, node string, replaced []*planev1.ReplacedFiles) (events []*storagev1.NoteEvent) {
	const maxNamed = 5
	byTopic := map[cluster.TopicID][]*planev1.ReplacedFiles{}
	for _, f := range replaced[:min(len(replaced), maxReportedCopies)] {
		topic := cluster.TopicID(f.GetPartition().GetTopicId())
		byTopic[topic] = append(byTopic[topic], f)
	}
	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		files, name := byTopic[topic], topicName(r, topic)
		slices.SortFunc(files, func(a, b *planev1.ReplacedFiles) int {
			return cmp.Compare(a.GetPartition().GetIndex(), b.GetPartition().GetIndex())
		})
		var places []string
		for _, f := range files[:min(len(files), maxNamed)] {
			partition := cluster.FormatPartition(name, f.GetPartition().GetIndex())
			places = append(places, partition+" in "+clipReported(f.GetDirectory()))
		}
		if more := len(files) - maxNamed; more > 0 {
			places = append(places, fmt.Sprintf("and %d more", more))
		}
		if len(files) == 1 {
			name = cluster.FormatPartition(name, files[0].GetPartition().GetIndex())
		}
		events = append(events, &storagev1.NoteEvent{
			Kind: uint32(cluster.EventFilesReplaced), Subject: name, Nodes: []string{node},
			Result: fmt.Sprintf("other files than before are served since %s: %s",
				files[0].GetNoticedAt().AsTime().Format(time.RFC3339), strings.Join(places, ", ")),
		})
	}
	return events
}

func clipReported(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxReportedText)], "")
}

// topicName returns a topic's name. A deleted topic's name comes from the event of its creation. If that event is gone
// too, topicName returns the ID as text.
func topicName(r fsm.Reader, id cluster.TopicID) string {
	if t, ok := r.Topic(id); ok {
		return t.Name
	}
	created, _, _ := r.Events(0, 1, func(e cluster.Event) bool {
		return e.Revision == cluster.Revision(id) &&
			(e.Kind == cluster.EventTopicCreated || e.Kind == cluster.EventDirectoryAdopted)
	})
	if len(created) == 0 {
		return fmt.Sprint(uint64(id))
	}
	name, _, _ := strings.Cut(created[0].Subject, "/")
	return name
}
