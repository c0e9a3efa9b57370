package leader

import (
	"context"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// The limits on what an agent reports about its copies in one heartbeat.
const (
	maxReportedCopies = 100
	maxReportedText   = 4096
)

// recordDeletions writes an event for each copy that a node has deleted, and reports whether the node may stop
// reporting these deletions. Below level 4, deletions appear only in the agent's log.
func (s *AgentService) recordDeletions(ctx context.Context, req *planev1.HeartbeatRequest) bool {
	deletions := req.GetDeletions()
	if len(deletions) == 0 {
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
	})
	if s.Level() < fsm.LevelOf(fsm.Command(notes)) {
		return true
	}
	// A slow log must not cost the node its lease.
	ctx, cancel := context.WithTimeout(asAgent(ctx, cluster.NodeID(req.GetNodeId())), s.cfg.LeaseTTL/20)
	defer cancel()
	_, err := s.commit(ctx, "", notes)
	if err != nil {
		s.log.Info("cannot record deleted copies yet", zap.String("node", req.GetNodeId()), zap.Error(err))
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
