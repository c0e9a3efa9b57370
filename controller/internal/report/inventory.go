package report

import (
	"maps"
	"math"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Partitions returns one page of the snapshot's assignments. It applies all filters of req except topic and node_id.
func Partitions(c *snapshot.Cluster, req *planev1.ListPartitionsRequest, page Page) *planev1.ListPartitionsResponse {
	res := &planev1.ListPartitionsResponse{PartitionHealth: &planev1.HealthCounts{}}
	v, disks, order := newAvailability(c), newDiskUse(c), req.GetOrder()
	var topicRanks map[cluster.TopicID]int
	var ownerRanks map[cluster.NodeID]int
	if order != planev1.PartitionOrder_PARTITION_ORDER_UNSPECIFIED {
		topicName := func(id cluster.TopicID) string { return c.Topics[id].Name }
		nodeName := func(id cluster.NodeID) string { return string(id) }
		topicRanks = rankByName(slices.Collect(maps.Keys(c.Topics)), topicName)
		ownerRanks = rankByName(slices.Collect(maps.Keys(c.Holdings)), nodeName)
	}
	rows := make([]sortRow, 0, len(c.Assignments))
	for i, a := range c.Assignments {
		is, size := v.of(a), uint64(c.Live.Sizes[a.Partition])
		is.addTo(res.PartitionHealth, 1)
		if req.GetState() != 0 && is.state != req.GetState() || req.GetMoving() && !a.Moving() ||
			size < req.GetMinBytes() {
			continue
		}
		if least := req.GetMinDiskPercent(); least > 0 && !(disks.of(a) >= float64(least)) {
			continue
		}
		row := sortRow{item: i, rank: int64(topicRanks[a.Partition.Topic])<<32 | int64(a.Partition.Index)}
		switch order {
		case planev1.PartitionOrder_PARTITION_ORDER_NAME:
			row.key = float64(row.rank)
		case planev1.PartitionOrder_PARTITION_ORDER_STATE:
			row.key = float64(is.state)
		case planev1.PartitionOrder_PARTITION_ORDER_SIZE:
			row.key = sizeKey(size, is.sizeUnknown || is.sizeStale)
		case planev1.PartitionOrder_PARTITION_ORDER_DISK_USE:
			row.key = disks.of(a)
		case planev1.PartitionOrder_PARTITION_ORDER_OWNER:
			row.key = float64(ownerRanks[a.Owner])
		}
		rows = append(rows, row)
	}
	if order != planev1.PartitionOrder_PARTITION_ORDER_UNSPECIFIED {
		sortRows(rows, req.GetDescending())
	}
	res.Total = uint32(len(rows))
	for _, row := range pageOf(rows, page) {
		a := c.Assignments[row.item]
		p := &planev1.PartitionSummary{
			Assignment: Assignment(a, c.Topics[a.Partition.Topic].Name), Bytes: uint64(c.Live.Sizes[a.Partition]),
			Health: v.of(a).proto(),
		}
		if used := disks.of(a); !math.IsNaN(used) {
			p.DiskUsedPercent = &used
		}
		res.Partitions = append(res.Partitions, p)
	}
	return res
}

// diskUse looks up how full the disk of a partition is.
type diskUse struct {
	c *snapshot.Cluster
	// first has the use of each node's first disk, which holds all of its logs.
	first map[cluster.NodeID]float64
}

func newDiskUse(c *snapshot.Cluster) diskUse {
	u := diskUse{c, map[cluster.NodeID]float64{}}
	for id, session := range c.Live.Sessions {
		if disks := session.Disks(); len(disks) > 0 {
			u.first[id] = usedPercent(disks[0])
		}
	}
	return u
}

// of returns the used percentage, or NaN if it is unknown.
func (u diskUse) of(a cluster.Assignment) float64 {
	used, reported := u.first[a.Owner]
	if !reported {
		return math.NaN()
	}
	if store := u.c.Topics[a.Partition.Topic].Store; store != "" {
		session := u.c.Live.Sessions[a.Owner]
		return usedPercent(session.Disks()[session.DiskOf(a.Partition, store)])
	}
	return used
}

// TopicsToSummarize returns the topics whose totals the page of req depends on, and the page to take from their
// summaries. An order by name needs only the topics that are on the page. topics must be sorted by name.
func TopicsToSummarize(
	topics []cluster.Topic, req *planev1.ListTopicSummariesRequest, page Page,
) ([]cluster.Topic, Page) {
	switch req.GetOrder() {
	case planev1.TopicOrder_TOPIC_ORDER_UNSPECIFIED:
	case planev1.TopicOrder_TOPIC_ORDER_NAME:
		slices.SortFunc(topics, func(a, b cluster.Topic) int { return reporttext.CompareNames(a.Name, b.Name) })
	default:
		return topics, page
	}
	if req.GetDescending() {
		slices.Reverse(topics)
	}
	return pageOf(topics, page), Page{}
}

// SelectTopics returns a page of the summaries of TopicsToSummarize, in the order of req.
func SelectTopics(
	summaries []*planev1.TopicSummary, req *planev1.ListTopicSummariesRequest, page Page,
) []*planev1.TopicSummary {
	var key func(s *planev1.TopicSummary, _ int) float64
	switch req.GetOrder() {
	case planev1.TopicOrder_TOPIC_ORDER_STATE:
		key = func(s *planev1.TopicSummary, _ int) float64 { return float64(worstState(s.GetPartitionHealth())) }
	case planev1.TopicOrder_TOPIC_ORDER_SIZE:
		key = func(s *planev1.TopicSummary, _ int) float64 {
			return sizeKey(s.GetBytes(), sizeInDoubt(s.GetPartitionHealth()))
		}
	default:
		return summaries
	}
	name := func(s *planev1.TopicSummary) string { return s.GetTopic().GetName() }
	return pageOf(sortByKey(summaries, name, req.GetDescending(), key), page)
}

func sizeInDoubt(counts *planev1.HealthCounts) bool {
	return counts.GetSizeUnknown()+counts.GetSizeStale() > 0
}

func worstState(counts *planev1.HealthCounts) planev1.PartitionState {
	switch {
	case counts.GetUnavailable() > 0:
		return stateUnavailable
	case counts.GetUnknown() > 0:
		return stateUnknown
	case counts.GetDegraded() > 0:
		return stateDegraded
	}
	return stateAvailable
}

// Throughput returns the API message of a throughput history.
func Throughput(t liveness.Throughput) *planev1.Throughput {
	return &planev1.Throughput{
		Start: timestamppb.New(t.Start), Step: durationpb.New(liveness.ThroughputStep), BytesPerSecond: t.Rates,
		Incomplete: t.Incomplete,
	}
}

// TopicSummaries adds totals to topics. The snapshot must hold the assignments of exactly these topics.
func TopicSummaries(c *snapshot.Cluster, topics []*planev1.Topic) []*planev1.TopicSummary {
	summaries := make([]*planev1.TopicSummary, len(topics))
	byID := map[cluster.TopicID]*planev1.TopicSummary{}
	followers := Followers(c)
	for i, t := range topics {
		s := &planev1.TopicSummary{Topic: t, PartitionHealth: &planev1.HealthCounts{}}
		for _, f := range followers {
			if f.Topic == t.GetName() || f.Parent == t.GetName() {
				s.Replication = append(s.Replication, f.Following)
			}
		}
		summaries[i] = s
		byID[cluster.TopicID(t.GetTopicId())] = s
	}
	// Assignments are sorted by topic, so a node is a new owner whenever its latest topic changes.
	latest := map[cluster.NodeID]cluster.TopicID{}
	v := newAvailability(c)
	for _, a := range c.Assignments {
		s := byID[a.Partition.Topic]
		v.of(a).addTo(s.PartitionHealth, 1)
		s.Bytes += uint64(c.Live.Sizes[a.Partition])
		if a.Moving() {
			s.Moving++
		}
		if latest[a.Owner] != a.Partition.Topic {
			latest[a.Owner] = a.Partition.Topic
			s.Owners++
		}
	}
	return summaries
}
