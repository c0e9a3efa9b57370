package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestOlderAgentsAreNotGivenADirectory(t *testing.T) {
	inLabWith(t, 1, func(c *Config) { c.Agent = (&hosts{}).agent }, func(l *lab) {
		l.join("a", "b")
		l.pass(time.Minute)
		l.agent("a", func(a *agent) { a.report.Level = uint32(feature.NewestAgent) })
		l.agent("b", func(a *agent) { a.report.Level = uint32(feature.AgentMoveDirectory) - 1 })
		l.has("a", "7")
		l.has("b", "7")
		c := l.leader()
		adopt := &planev1.AdoptDirectoryRequest{
			Topic: "db", Store: "redis", NodeId: "a", Directory: "/srv/db", KeepPath: true, Balance: new(false),
		}
		l.refused(cluster.ReasonBlocked)(c.Directories.AdoptDirectory(l.ctx, adopt))
		adopt.KeepPath = false
		if _, err := c.Directories.AdoptDirectory(l.ctx, adopt); err != nil {
			t.Fatal(err)
		}
		dir := new("/srv/db/")
		move := &planev1.StartMoveRequest{Topic: "db", To: "b", Directory: dir}
		l.refused(cluster.ReasonBlocked)(c.Moves.StartMove(l.ctx, move))
		l.refused(cluster.ReasonBlocked)(c.Moves.PlanMoves(l.ctx,
			&planev1.PlanMovesRequest{Topic: "db", To: "b", Directory: dir}))
		l.refused(cluster.ReasonBlocked)(c.Topics.UpdateTopic(l.ctx,
			&planev1.UpdateTopicRequest{Name: "db", Directory: dir}))

		l.agent("b", func(a *agent) { a.report.Level = uint32(feature.AgentMoveDirectory) })
		l.beat()
		if res, err := c.Moves.StartMove(l.ctx, move); err != nil || res.Assignment.TargetDirectory != "/srv/db" {
			t.Errorf("after the upgrade: %+v, %v", res, err)
		}
	})
}

func TestPathNotes(t *testing.T) {
	topic := cluster.Topic{Name: "db"}
	for from, want := range map[string]string{
		"":             "the data will be in /new",
		"/srv/db":      "--dir /srv/db)",
		"/srv/it's $x": `--dir '/srv/it'\''s $x')`,
	} {
		topic.Adopted.Path = from
		if note := pathNote(topic, from, "/new"); !strings.HasSuffix(note, want) {
			t.Errorf("%q does not end with %q", note, want)
		}
	}
}
