package figures_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// readAPI reads the figures from the API's messages. A call that fails leaves its figures unknown.
func (s *story) readAPI(ctx context.Context, t truth) readings {
	api := s.cluster.ClientsOf(s.cluster.Process(t.running("ctl")[0]).Address)
	status, err := api.GetClusterStatus(ctx, &planev1.GetClusterStatusRequest{})
	if err != nil {
		return readings{"verdict": {text: err.Error()}}
	}
	health := status.GetPartitionHealth()
	out := readings{
		"verdict":     parseVerdict(status.GetVerdict().String()),
		"CA is named": number(bit(slices.ContainsFunc(status.GetReasons(), namesCA.MatchString))),
		"nodes alive": number(status.GetNodesAlive()),
		"nodes dead":  number(status.GetNodesDead()),
		"partitions":  number(status.GetPartitions()),
		"unavailable": number(health.GetUnavailable()).lowerBoundIf(health.GetUnknown() > 0),
		"data":        number(status.GetBytes()).lowerBoundIf(health.GetSizeUnknown() > 0),
		"moving":      number(status.GetMovesInFlight()),
		"waiting":     number(status.GetMovesWaiting()),
		"lag":         s.readLag(ctx),

		"left to copy": {}, "copy rate": {}, "time left": {}, "follower lag": {}, "queued records": {},
	}
	if e := status.GetEstimate(); e != nil {
		out["left to copy"] = number(e.GetRemainingBytes()).lowerBoundIf(e.GetSizeUnknown())
		out["copy rate"] = number(e.GetBytesPerSecond())
		out["time left"] = seconds(e.GetEta()).lowerBoundIf(e.GetEtaAtLeast())
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout(t))
	defer cancel()
	if res, err := api.DescribeTopic(ctx, &planev1.DescribeTopicRequest{Name: "audit-copy"}); err == nil {
		out["follower lag"] = number(res.GetFollowing().GetBehind()).lowerBoundIf(res.GetFollowing().GetStalled() > 0)
	}
	if res, err := api.ListMembers(ctx, &planev1.ListMembersRequest{}); err == nil {
		var queued uint64
		for _, m := range res.GetMembers() {
			queued += m.GetIngressRecords()
		}
		out["queued records"] = number(queued)
	}
	for name := range t.moves {
		out[name+" copied"] = reading{}
	}
	moves, _ := api.ListMoves(ctx, &planev1.ListMovesRequest{History: true})
	for _, m := range moves.GetMoves() {
		p := m.GetAssignment().GetPartition()
		name := fmt.Sprint(p.GetTopic(), "/", p.GetIndex())
		out[name+" copied"] = number(m.GetProgress().GetDoneBytes())
		out[name+" rate"] = number(m.GetProgress().GetBytesPerSecond())
		out[name+" time left"] = seconds(m.GetEta())
	}
	for _, m := range moves.GetHistory() {
		if m.GetKind() == planev1.OutcomeKind_OUTCOME_KIND_FORCED {
			out["lost records"] = number(m.GetMissingAtLeast()).lowerBoundIf(true)
		}
	}
	return out
}

func seconds(d *durationpb.Duration) reading {
	if d == nil {
		return reading{}
	}
	return number(d.AsDuration().Seconds())
}

// readLag asks an agent over REST.
func (s *story) readLag(ctx context.Context) reading {
	res, err := s.cluster.Get(ctx, s.cluster.Process(survivor).Address, "/v1/topics/orders/groups")
	if err != nil {
		return reading{text: err.Error()}
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	var list nodev1.ListGroupsResponse
	if err != nil || res.StatusCode != http.StatusOK || protojson.Unmarshal(body, &list) != nil ||
		len(list.GetGroups()) != 1 {
		return reading{text: strings.TrimSpace(string(body))}
	}
	return number(list.GetGroups()[0].GetLeft()).lowerBoundIf(len(list.GetUnavailable()) > 0)
}
