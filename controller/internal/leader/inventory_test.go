package leader

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// ownedBy returns a node's partitions.
func (l *lab) ownedBy(id cluster.NodeID) (out []*planev1.Partition) {
	for _, a := range l.state().Assignments {
		if a.Owner == id {
			out = append(out, wire.PartitionToProto(a.Partition))
		}
	}
	return out
}

// reportUsage makes an agent report one size for each of its partitions, and the use of its disk.
func (l *lab) reportUsage(id cluster.NodeID, size, diskPercent uint64) {
	var sizes []*planev1.PartitionSize
	for _, p := range l.ownedBy(id) {
		sizes = append(sizes, &planev1.PartitionSize{Partition: p, Bytes: size})
	}
	l.agent(id, func(a *agent) {
		a.report.Sizes, a.report.DiskFreeBytes = sizes, disk-disk/100*diskPercent-disk/1000
	})
	l.beat()
}

func (l *lab) listPartitions(req *planev1.ListPartitionsRequest) *planev1.ListPartitionsResponse {
	l.t.Helper()
	res, err := l.leader().Status.ListPartitions(l.ctx, req)
	if err != nil {
		l.t.Fatal(err)
	}
	return res
}

func (l *lab) listMembers(req *planev1.ListMembersRequest) *planev1.ListMembersResponse {
	l.t.Helper()
	res, err := l.leader().Nodes.ListMembers(l.ctx, req)
	if err != nil {
		l.t.Fatal(err)
	}
	return res
}

func (l *lab) listTopics(req *planev1.ListTopicSummariesRequest) []*planev1.TopicSummary {
	l.t.Helper()
	res, err := l.leader().Status.ListTopicSummaries(l.ctx, req)
	if err != nil {
		l.t.Fatal(err)
	}
	return res.GetTopics()
}

// wantHealth checks every listing of a cluster that has one topic, and in which only node b has problems.
func (l *lab) wantHealth(when string, want *planev1.HealthCounts) {
	l.t.Helper()
	for view, got := range map[string]*planev1.HealthCounts{
		"status":     l.status().GetPartitionHealth(),
		"member":     l.listMembers(&planev1.ListMembersRequest{Prefix: "b"}).GetMembers()[0].GetPartitionHealth(),
		"topic":      l.listTopics(nil)[0].GetPartitionHealth(),
		"partitions": l.listPartitions(nil).GetPartitionHealth(),
	} {
		if !proto.Equal(got, want) {
			l.t.Errorf("%s: the %s has {%v}, want {%v}", when, view, got, want)
		}
	}
}

func TestPartitionHealthAgreesInEveryListing(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		l.join("a", "b")
		l.topic("t", 6)
		l.reportUsage("a", 100, 50)
		l.reportUsage("b", 1000, 50)
		l.wantHealth("healthy", &planev1.HealthCounts{})

		owned := l.ownedBy("b")
		l.reportHealth("b", 3, &planev1.HealthProblem{Partition: owned[0], Cause: "damaged", Detail: "bad checksum"})
		l.agent("b", func(a *agent) {
			a.report.Health.Warnings = []*planev1.HealthProblem{{Partition: owned[1], Cause: "archive_failing"}}
		})
		l.beat()
		l.wantHealth("damaged", &planev1.HealthCounts{Unavailable: 1, Degraded: 1})
		unavailable := &planev1.ListPartitionsRequest{State: planev1.PartitionState_PARTITION_STATE_UNAVAILABLE}
		if got := l.listPartitions(unavailable).GetPartitions(); len(got) != 1 ||
			got[0].Assignment.Partition.Index != owned[0].Index || got[0].Health.Detail != "bad checksum" {
			t.Errorf("unavailable partitions: %v", got)
		}

		// The total is exact, but either of the other two partitions may be the second damaged one.
		l.agent("b", func(a *agent) { a.report.Health.Warnings, a.report.Health.Unhealthy["damaged"] = nil, 2 })
		l.beat()
		total, listed := l.status().GetPartitionHealth(), l.listPartitions(nil).GetPartitionHealth()
		if total.Unavailable != 2 || total.Unknown != 0 || listed.Unavailable != 1 || listed.Unknown != 2 {
			t.Errorf("with a truncated report, the status has {%v} and the list {%v}", total, listed)
		}

		l.reportHealth("b", 3, &planev1.HealthProblem{Cause: "ingress_full"})
		l.wantHealth("ingress full", &planev1.HealthCounts{})
		l.reportHealth("b", 3, &planev1.HealthProblem{Cause: "disk_error"})
		l.wantHealth("disk error", &planev1.HealthCounts{Unavailable: 3, SizeStale: 3})
		l.reportHealth("b", 3)
		l.agent("b", func(a *agent) { a.report.Health.Settling = true })
		l.beat()
		l.wantHealth("restarted", &planev1.HealthCounts{Unknown: 3})

		l.agent("b", func(a *agent) { a.silent = true })
		l.pass(12 * time.Second)
		l.wantHealth("silent", &planev1.HealthCounts{Unavailable: 3, SizeStale: 3})
		l.pass(2 * time.Minute)
		l.wantHealth("dead", &planev1.HealthCounts{Unavailable: 3, SizeStale: 3})
		if got := l.listPartitions(unavailable).GetPartitions()[0]; got.Health.Cause != "owner_dead" ||
			got.Bytes != 1000 {
			t.Errorf("a dead node's partition: %v", got)
		}

		l.g.Lead(2)
		l.pass(4 * time.Second)
		l.wantHealth("dead before the election", &planev1.HealthCounts{Unavailable: 3, SizeUnknown: 3})
		bySize := l.listPartitions(&planev1.ListPartitionsRequest{Order: planev1.PartitionOrder_PARTITION_ORDER_SIZE})
		if got := bySize.GetPartitions(); got[2].Bytes != 100 || !got[3].Health.SizeUnknown {
			t.Errorf("unknown sizes must come last: %v", got)
		}
		// The deposed leader still has its reports, and must not use them.
		want := &planev1.HealthCounts{Unavailable: 3, Unknown: 3, SizeUnknown: 6}
		if got := statusOf(l.ctx, l.ctls[0]).GetPartitionHealth(); !proto.Equal(got, want) {
			t.Errorf("without a leader: {%v}", got)
		}
	})
}

// inListLab runs fn with three nodes, of which n9 is dead. Each owns one partition of t10 and one of t2.
func inListLab(t *testing.T, fn func(l *lab)) {
	inLab(t, 1, func(l *lab) {
		l.join("n2", "n9", "n10")
		l.settings(func(s *cluster.Settings) { s.RebalancePaused = true })
		l.topic("t10", 3)
		l.topic("t2", 3)
		l.reportUsage("n2", 300, 20)
		l.reportUsage("n9", 100, 40)
		l.reportUsage("n10", 200, 60)
		l.agent("n9", func(a *agent) { a.silent = true })
		l.pass(2 * time.Minute)
		fn(l)
	})
}

func TestMembersAreSortedFilteredAndPaged(t *testing.T) {
	type request = planev1.ListMembersRequest
	inListLab(t, func(l *lab) {
		_, err := l.leader().Nodes.SetMaintenance(l.ctx, &planev1.SetMaintenanceRequest{Id: "n9", Maintenance: true})
		must(t, err)
		for req, want := range map[*request]string{
			{}: "n10 n2 n9 of 3",
			{Order: planev1.MemberOrder_MEMBER_ORDER_NAME}:                         "n2 n9 n10 of 3",
			{Order: planev1.MemberOrder_MEMBER_ORDER_NAME, Descending: true}:       "n10 n9 n2 of 3",
			{Order: planev1.MemberOrder_MEMBER_ORDER_STATE, Descending: true}:      "n9 n2 n10 of 3",
			{Order: planev1.MemberOrder_MEMBER_ORDER_SIZE}:                         "n9 n10 n2 of 3",
			{Order: planev1.MemberOrder_MEMBER_ORDER_DISK_USE, Descending: true}:   "n10 n9 n2 of 3",
			{Order: planev1.MemberOrder_MEMBER_ORDER_PARTITIONS, Descending: true}: "n2 n9 n10 of 3",
			{Order: planev1.MemberOrder_MEMBER_ORDER_NAME, Offset: 1, Limit: 1}:    "n9 of 3",
			{Offset: 1<<32 - 1, Limit: 1000}:                                       "of 3",
			{State: planev1.MemberState_MEMBER_STATE_MAINTENANCE}:                  "n9 of 1",
			{State: planev1.MemberState_MEMBER_STATE_HEALTHY, MinBytes: 401}:       "n2 of 1",
			{MinDiskPercent: 40}: "n10 n9 of 2",
			{Prefix: "n1"}:       "n10 of 1",
		} {
			res, got := l.listMembers(req), ""
			for _, m := range res.GetMembers() {
				got += m.Node.NodeId + " "
			}
			if got += fmt.Sprint("of ", res.GetTotal()); got != want {
				t.Errorf("{%v}: got %s, want %s", req, got, want)
			}
		}
	})
}

func TestPartitionsAreSortedFilteredAndPaged(t *testing.T) {
	type request = planev1.ListPartitionsRequest
	inListLab(t, func(l *lab) {
		for req, want := range map[*request]string{
			{MinDiskPercent: 60}: "t10@n10 t2@n10",
			{Order: planev1.PartitionOrder_PARTITION_ORDER_NAME, MinBytes: 201}:                   "t2@n2 t10@n2",
			{Order: planev1.PartitionOrder_PARTITION_ORDER_NAME, Descending: true, NodeId: "n2"}:  "t10@n2 t2@n2",
			{Order: planev1.PartitionOrder_PARTITION_ORDER_STATE, Descending: true, Limit: 2}:     "t2@n9 t10@n9",
			{Order: planev1.PartitionOrder_PARTITION_ORDER_SIZE, Offset: 1, Limit: 2}:             "t10@n9 t2@n10",
			{Order: planev1.PartitionOrder_PARTITION_ORDER_OWNER, Topic: "t2"}:                    "t2@n2 t2@n9 t2@n10",
			{Order: planev1.PartitionOrder_PARTITION_ORDER_DISK_USE, Descending: true, Offset: 4}: "t2@n2 t10@n2",
			{State: planev1.PartitionState_PARTITION_STATE_UNAVAILABLE, Topic: "t10"}:             "t10@n9",
			{Topic: "t2", NodeId: "n10"}: "t2@n10",
			{Moving: true}:               "",
		} {
			var got []string
			for _, p := range l.listPartitions(req).GetPartitions() {
				got = append(got, p.Assignment.Partition.Topic+"@"+p.Assignment.Owner)
			}
			if !slices.Equal(got, strings.Fields(want)) {
				t.Errorf("{%v}: got %v, want %s", req, got, want)
			}
		}
		// Pages neither overlap nor leave gaps, although most keys are equal.
		for order := range planev1.PartitionOrder(len(planev1.PartitionOrder_name)) {
			for i, want := range l.listPartitions(&request{Order: order}).GetPartitions() {
				page := l.listPartitions(&request{Order: order, Offset: uint32(i), Limit: 1})
				if page.Total != 6 || !proto.Equal(page.Partitions[0], want) {
					t.Errorf("%s, offset %d: got %v, want %v", order, i, page, want)
				}
			}
		}
	})
}

func TestTopicsAreSortedAndPaged(t *testing.T) {
	type request = planev1.ListTopicSummariesRequest
	inListLab(t, func(l *lab) {
		l.topic("t3", 1) // empty, and on a live node
		for req, want := range map[*request]string{
			{}: "t10 t2 t3",
			{Order: planev1.TopicOrder_TOPIC_ORDER_NAME}:                             "t2 t3 t10",
			{Order: planev1.TopicOrder_TOPIC_ORDER_NAME, Descending: true, Limit: 2}: "t10 t3",
			{Order: planev1.TopicOrder_TOPIC_ORDER_STATE, Descending: true}:          "t2 t10 t3",
			{Order: planev1.TopicOrder_TOPIC_ORDER_SIZE, Offset: 1, Limit: 1}:        "t2",
		} {
			var got []string
			for _, s := range l.listTopics(req) {
				got = append(got, s.Topic.Name)
			}
			if !slices.Equal(got, strings.Fields(want)) {
				t.Errorf("{%v}: got %v, want %s", req, got, want)
			}
		}
	})
}

func TestBadListParametersAreNamed(t *testing.T) {
	inLab(t, 1, func(l *lab) {
		c := l.leader()
		for field, req := range map[string]*planev1.ListPartitionsRequest{
			"limit": {Limit: 1001}, "order": {Order: 99}, "state": {State: -1}, "descending": {Descending: true},
			"min_disk_percent": {MinDiskPercent: 101},
		} {
			refused := l.refused(cluster.ReasonInvalid)
			ofPartitions := refused(c.Status.ListPartitions(l.ctx, req))
			ofMembers := refused(c.Nodes.ListMembers(l.ctx, &planev1.ListMembersRequest{
				Limit: req.Limit, Order: planev1.MemberOrder(req.Order), State: planev1.MemberState(req.State),
				Descending: req.Descending, MinDiskPercent: req.MinDiskPercent,
			}))
			if ofPartitions.Field != field || ofMembers.Field != field {
				t.Errorf("%s: got %v and %v", field, ofPartitions, ofMembers)
			}
		}
		_, err := c.Status.ListTopicSummaries(l.ctx, &planev1.ListTopicSummariesRequest{Order: 9})
		l.wants(cluster.ReasonInvalid, err)
	})
}
