package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const routesLong = `Where each partition is: its owner, and the host on which clients find it.

With --template the routes go into a file, for HAProxy, nginx or a program of yours, and with --run a command
has it read. With --follow the file is replaced after each move. While no controller answers it stays as it is.

A template is one of Go's (https://pkg.go.dev/text/template). It has .Partitions, each with .Topic, .Index, .Node, .Host
and .Address, which is the agent's. {{add 6379 .Index}} is for ports that are numbered like partitions:

  {{range .Partitions}}
  upstream {{.Topic}}-{{.Index}} { server {{.Host}}:{{add 6379 .Index}}; }
  {{end}}

The file is never seen half written, and is left alone when nothing in it changes. The command runs after each change, and
once at the start, since an earlier one may have been missed. Changes that come while it runs share the next run. If
it fails, that is said, and with --follow it runs again.`

func (a *app) routesCommand() *cobra.Command {
	var (
		follow bool
		f      routeFile
	)
	cmd := &cobra.Command{
		Use: "routes [TOPIC...]", SuggestFor: []string{"route", "where"},
		Short: "Show where partitions are, or keep a file that says so",
		Long:  routesLong,
		Example: `  naradctl-plane routes tenants
  naradctl-plane routes --follow -o json
  naradctl-plane routes tenants --follow --template tenants.tmpl --write /etc/nginx/tenants.conf --run 'nginx -s reload'`,
		RunE: func(cmd *cobra.Command, topics []string) error {
			if err := f.load(); err != nil {
				return withCode(codeUsage, err)
			}
			f.out, f.said = a.stdout, a.stderr
			return a.routes(cmd.Context(), topics, follow, &f)
		},
	}
	a.clientFlags(cmd)
	flags := cmd.Flags()
	flags.BoolVarP(&follow, "follow", "f", false, "go on with each change until interrupted; goes on through elections")
	flags.StringVar(&f.template, "template", "", "file with the template")
	flags.StringVar(&f.path, "write", "", "file that gets the template's result")
	flags.StringVar(&f.command, "run", "", "line for sh that runs after the file has changed")
	return cmd
}

// routes shows the present state, and with follow what comes.
func (a *app) routes(ctx context.Context, topics []string, follow bool, f *routeFile) error {
	ctx, stop := a.watching(ctx, follow)
	defer stop()
	for _, t := range topics { // a name that is mistyped would be an empty file
		if _, err := a.partitionsOf(ctx, t); err != nil {
			return err
		}
	}
	c, err := a.connect()
	if err != nil {
		return err
	}
	table := newRouteTable()
	update, end := func() error { return f.update(ctx, table.list()) }, func() {}
	if follow {
		update, end = f.keep(ctx, table.list)
	}
	defer end()
	for e, err := range c.WatchRoutes(ctx, client.WatchOptions{Topics: topics}) {
		switch {
		case err != nil && follow && errors.Is(ctx.Err(), context.Canceled):
			return nil
		case err != nil:
			return a.explain(err)
		}
		changed := table.apply(e)
		switch {
		case len(changed) == 0 && !e.Reset:
			continue
		case f.template != "":
			err = update()
		default:
			err = a.showRoutes(e, changed, follow)
		}
		if err != nil || !follow {
			return err
		}
	}
	return nil
}

// showRoutes prints an event, or the routes that it changed.
func (a *app) showRoutes(e client.Event, changed []route, follow bool) error {
	m := &planev1.WatchRoutesResponse{Revision: e.Revision, Event: &planev1.WatchRoutesResponse_Delta{Delta: &planev1.Delta{Changes: e.Changes}}}
	if e.Reset {
		m.Event = &planev1.WatchRoutesResponse_Snapshot{Snapshot: &planev1.Snapshot{First: true, Last: true, Changes: e.Changes}}
	}
	if follow {
		if done, err := a.streamed(m); done {
			return err
		}
	}
	return a.print(m, func(w io.Writer) {
		if e.Reset {
			row(w, "PARTITION", "NODE", "HOST", "ADDRESS")
		}
		for _, r := range changed {
			row(w, fmt.Sprintf("%s/%d", r.Topic, r.Index), r.Node, r.Host, r.Address)
		}
	})
}

// route says where a partition is.
type route struct {
	Topic string
	Index uint32
	Node  string
	// Host is the host of Address, which is where the node's agent listens.
	Host, Address string
}

// routeTable folds the events of a watch. Safe for concurrent use.
type routeTable struct {
	mu        sync.Mutex
	addresses map[string]string
	topics    map[uint64]string
	services  map[uint64]bool // topics of a store
	routes    map[cluster.PartitionID]route
}

func newRouteTable() *routeTable { return &routeTable{routes: map[cluster.PartitionID]route{}} }

// apply returns the routes that are new or others now. Those of a deleted topic have no node.
func (t *routeTable) apply(e client.Event) []route {
	t.mu.Lock()
	defer t.mu.Unlock()
	owners, all := map[cluster.PartitionID]string{}, e.Reset
	if e.Reset {
		t.addresses, t.topics = map[string]string{}, map[uint64]string{}
		t.services = map[uint64]bool{}
	}
	for _, c := range e.Changes {
		switch c := c.GetChange().(type) {
		case *planev1.Change_Node:
			all = all || t.addresses[c.Node.GetNodeId()] != c.Node.GetAddress()
			t.addresses[c.Node.GetNodeId()] = c.Node.GetAddress()
		case *planev1.Change_Topic:
			t.topics[c.Topic.GetTopicId()] = c.Topic.GetName()
			t.services[c.Topic.GetTopicId()] = c.Topic.GetStore() != ""
		case *planev1.Change_TopicRemoved:
			delete(t.topics, c.TopicRemoved)
			delete(t.services, c.TopicRemoved)
			all = true
		case *planev1.Change_Assignment:
			p := cluster.PartitionID{Topic: cluster.TopicID(c.Assignment.GetPartition().GetTopicId()), Index: c.Assignment.GetPartition().GetIndex()}
			if node := t.servingNode(p, c.Assignment); node != "" {
				owners[p] = node
			}
		}
	}
	var changed []route
	if all { // an address is of many partitions
		for p, r := range t.routes {
			if _, named := owners[p]; named {
				continue
			}
			if _, there := t.topics[uint64(p.Topic)]; there && !e.Reset {
				owners[p] = r.Node
				continue
			}
			delete(t.routes, p)
			changed = append(changed, route{Topic: r.Topic, Index: r.Index})
		}
	}
	for p, owner := range owners {
		r := route{Topic: t.topics[uint64(p.Topic)], Index: p.Index, Node: owner, Address: t.addresses[owner]}
		r.Host, _, _ = net.SplitHostPort(r.Address)
		if t.routes[p] != r {
			t.routes[p] = r
			changed = append(changed, r)
		}
	}
	return inOrder(changed)
}

// servingNode returns the node to route a partition to, or "" if there is none yet.
func (t *routeTable) servingNode(p cluster.PartitionID, a *planev1.Assignment) string {
	previous := t.routes[p].Node
	switch {
	case a.GetUnconfirmed():
		// After a restore the owner is only what the backup recorded.
		return cmp.Or(previous, a.GetOwner())
	case t.services[uint64(p.Topic)] && !a.GetOpened() && a.GetMovedAt() != nil:
		// Until the service is up, its port on the new owner may belong to something else.
		return cmp.Or(previous, a.GetFailure().GetSource())
	}
	return a.GetOwner()
}

func (t *routeTable) list() []route {
	t.mu.Lock()
	defer t.mu.Unlock()
	return inOrder(slices.Collect(maps.Values(t.routes)))
}

func inOrder(rs []route) []route {
	slices.SortFunc(rs, func(a, b route) int { return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index)) })
	return rs
}
