package leader

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/controller/internal/report"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// maxFindings and maxFindingLen limit the number and the length of the findings in each list of an import's response.
const (
	maxFindings   = 1000
	maxFindingLen = 1000
)

// shardList holds the rows of an import and collects the problems, so that one error can report every problem. A
// shardList does no I/O, and belongs to one request.
type shardList struct {
	topic  string
	shards []*listedShard // sorted by index
	// problems holds the problems of an index or a node. The problem of a single row is in listedShard.problem.
	problems []string
	// malformed means that the list is wrong regardless of the cluster's state.
	malformed bool
}

// listedShard is one row of an import.
type listedShard struct {
	cluster.AdoptedDirectory
	index       uint32
	name        string
	directoryID string // "HOST DEVICE INODE", where HOST is the boot ID or else the node's ID; empty if unknown
	problem     string
}

func (s *listedShard) describe(finding string) string {
	return fmt.Sprintf("%s on %s: %s", s.name, s.Node, finding)
}

// checkImportRequest checks the limits of an import, and the fields other than the rows.
func checkImportRequest(req *planev1.AdoptDirectoryRequest) error {
	bytes := 0
	for _, shard := range req.GetShards() {
		bytes += len(shard.GetNodeId()) + len(shard.GetDirectory())
	}
	switch n := len(req.GetShards()); {
	case n > cluster.MaxImportedShards:
		return cluster.Invalid("shards", "one import takes at most %d, got %d", cluster.MaxImportedShards, n)
	case bytes > cluster.MaxImportBytes:
		return cluster.Invalid("shards", "the paths and node IDs may have %d bytes in total, got %d",
			cluster.MaxImportBytes, bytes)
	case req.GetNodeId() != "" || req.GetDirectory() != "" || req.GetKeepPath() || req.GetKeepUnit():
		return cluster.Invalid("shards", "cannot be combined with node_id, directory, keep_path or keep_unit")
	}
	return cmp.Or(cluster.ValidateTopicName(req.GetTopic()), cluster.ValidateStoreName(req.GetStore()))
}

// newShardList sorts a request's rows, and runs the checks that need neither the cluster's state nor an agent.
func newShardList(req *planev1.AdoptDirectoryRequest) *shardList {
	l := &shardList{topic: req.GetTopic()}
	for _, row := range req.GetShards() {
		shard := &listedShard{index: row.GetIndex(), name: cluster.FormatPartition(l.topic, row.GetIndex())}
		shard.Node, shard.Path = cluster.NodeID(row.GetNodeId()), cluster.CleanDirectory(row.GetDirectory())
		if err := cmp.Or(CheckNode("node_id", row.GetNodeId()), cluster.ValidateDirectory(shard.Path)); err != nil {
			shard.problem, shard.Path = err.Error(), ""
		}
		l.shards = append(l.shards, shard)
	}
	slices.SortStableFunc(l.shards, func(a, b *listedShard) int { return cmp.Compare(a.index, b.index) })
	l.checkIndexes()
	l.checkOverlaps(nil)
	l.malformed = l.refusal() != nil
	return l
}

func (l *shardList) checkIndexes() {
	const rule = "the list needs every index from 0 to its highest"
	var next uint64
	for i, shard := range l.shards {
		switch index := uint64(shard.index); {
		case index < next:
			l.problems = append(l.problems, fmt.Sprintf("%s is listed more than once: as %s on %s, and as %s on %s",
				shard.name, l.shards[i-1].Path, l.shards[i-1].Node, shard.Path, shard.Node))
		case index == next+1:
			l.problems = append(l.problems, fmt.Sprintf("%s/%d is missing: %s", l.topic, next, rule))
		case index > next:
			l.problems = append(l.problems, fmt.Sprintf("%s/%d to %s/%d are missing: %s", l.topic, next, l.topic,
				index-1, rule))
		}
		next = uint64(shard.index) + 1
	}
}

// checkOverlaps refuses each shard that shares files with another shard, or with a directory in assigned.
func (l *shardList) checkOverlaps(assigned []listedShard) {
	var all []*listedShard
	for i := range assigned {
		all = append(all, &assigned[i])
	}
	all = slices.DeleteFunc(append(all, l.shards...), func(s *listedShard) bool { return s.Path == "" })
	byPath, byID := map[cluster.AdoptedDirectory]*listedShard{}, map[string]*listedShard{}
	refuse := func(s *listedShard, relation string, other *listedShard) {
		s.problem = cmp.Or(s.problem, fmt.Sprintf("%s %s the directory of %s (%s on %s)", s.Path, relation, other.name,
			other.Path, other.Node))
	}
	for _, s := range all {
		if other := cmp.Or(byPath[s.AdoptedDirectory], byID[s.directoryID]); other != nil {
			refuse(s, "is also", other)
			continue
		}
		byPath[s.AdoptedDirectory] = s
		if s.directoryID != "" && s.problem == "" { // a refused symlink must not make its target a duplicate
			byID[s.directoryID] = s
		}
	}
	// Agents may share a host. Only nesting is compared across agents, because equal paths are normal in containers.
	type hostPath struct{ host, path string }
	hostOf, byHost := l.hostsByNode(), map[hostPath]*listedShard{}
	for _, s := range all {
		if host := hostOf[s.Node]; host != "" {
			byHost[hostPath{host, s.Path}] = s
		}
	}
	for _, s := range all {
		for at := s.AdoptedDirectory; at.Path != path.Dir(at.Path); {
			at.Path = path.Dir(at.Path)
			if outer := cmp.Or(byPath[at], byHost[hostPath{hostOf[s.Node], at.Path}]); outer != nil {
				refuse(s, "is nested in", outer)
				refuse(outer, "contains", s)
			}
		}
	}
}

// hostsByNode returns the host of each node that has inspected a shard.
func (l *shardList) hostsByNode() map[cluster.NodeID]string {
	out := map[cluster.NodeID]string{}
	for _, shard := range l.shards {
		if host, _, ok := strings.Cut(shard.directoryID, " "); ok {
			out[shard.Node] = host
		}
	}
	return out
}

// byNode groups the shards that have no problem yet, in the order of their indexes.
func (l *shardList) byNode() map[cluster.NodeID][]*listedShard {
	out := map[cluster.NodeID][]*listedShard{}
	for _, shard := range l.shards {
		if shard.problem == "" {
			out[shard.Node] = append(out[shard.Node], shard)
		}
	}
	return out
}

// refuseNode records one problem for all shards of a node.
func (l *shardList) refuseNode(shards []*listedShard, problem error) {
	var names []string
	for _, shard := range shards {
		names = append(names, shard.name)
	}
	l.problems = append(l.problems, fmt.Sprintf("%s: %v", strings.Join(firstOf(names, report.MaxNamed), ", "), problem))
}

// refusal returns an error that lists the problems, or nil.
func (l *shardList) refusal() error {
	problems := slices.Clone(l.problems)
	for _, shard := range l.shards {
		if shard.problem != "" {
			problems = append(problems, shard.describe(shard.problem))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	err := cluster.Errorf(cluster.ReasonBlocked, "%s cannot be imported, and nothing was changed: ", l.topic)
	if l.malformed {
		err.Reason, err.Field = cluster.ReasonInvalid, "shards"
	}
	if err.Blockers = boundFindings(problems); len(problems) == 1 {
		err.Message += err.Blockers[0]
	} else {
		err.Message += english.Plural(len(problems), "problem", "")
	}
	return err
}

func boundFindings(texts []string) (out []string) {
	for _, text := range firstOf(texts, maxFindings) {
		out = append(out, cluster.Shorten(text, maxFindingLen))
	}
	return out
}

// firstOf returns up to limit texts, followed by a count of the omitted texts.
func firstOf(texts []string, limit int) []string {
	if len(texts) <= limit {
		return texts
	}
	return append(texts[:limit:limit], fmt.Sprintf("and %d more", len(texts)-limit))
}
