package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/shardlist"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/feature"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// importShards is "store adopt" with a list of shards in file.
func (a *app) importShards(cmd *cobra.Command, req *planev1.AdoptDirectoryRequest, file string) (err error) {
	for _, flag := range []string{"node", "dir", "keep-path", "keep-unit"} {
		if cmd.Flags().Changed(flag) {
			return withCode(codeUsage, errors.New("--shards cannot be combined with --"+flag))
		}
	}
	if req.GetStore() == "" {
		return withCode(codeUsage, errors.New("--store is missing"))
	}
	if req.Shards, err = readShards(file, cmd.InOrStdin()); err != nil {
		return withCode(codeUsage, fmt.Errorf("--shards: %w", err))
	}
	if !a.timeoutSet {
		a.timeout, a.timeoutSet = openWait, true
	}
	if err := a.checkLevel(cmd.Context(), feature.Imports, "--shards"); err != nil {
		return err
	}
	m, err := call(cmd.Context(), a, clients.AdoptDirectory, req)
	if err != nil {
		return withBlockers(err)
	}
	if users := m.GetUsers(); len(users) > 0 && req.GetDryRun() {
		cmdline.Fprintf(a.stderr, "note: the shards are in use by %s; with an external driver, stop these "+
			"processes just before the import\n", strings.Join(users, ", "))
	}
	if !req.GetDryRun() {
		if err := a.awaitShards(cmd.Context(), m.GetTopic()); err != nil {
			return err
		}
	}
	return a.print(m, func(w io.Writer) { printImport(w, req, m) })
}

// readShards reads the list of an import from a file, or from stdin if file is "-".
func readShards(file string, stdin io.Reader) (out []*planev1.ShardDirectory, err error) {
	var raw []byte
	if file != "-" {
		raw, err = textfile.ReadBytes(file, textfile.MaxBytes)
	} else if raw, err = io.ReadAll(io.LimitReader(stdin, textfile.MaxBytes+1)); len(raw) > textfile.MaxBytes {
		err = fmt.Errorf("the input is larger than the limit of %d bytes", textfile.MaxBytes)
	}
	if err != nil {
		return nil, err
	}
	decoded, _ := textfile.NewReader(bytes.NewReader(raw))
	text, err := io.ReadAll(decoded)
	if err != nil {
		return nil, fmt.Errorf("%w; save the list as UTF-8", err)
	}
	shards, err := shardlist.Parse(string(text))
	for _, s := range shards {
		out = append(out, &planev1.ShardDirectory{Index: s.Index, NodeId: s.Node, Directory: s.Directory})
	}
	return out, err
}

// slowShard is how long one shard may take to open before the command names that shard.
const slowShard = 5 * time.Second

// awaitShards waits until each shard of an imported topic has been opened.
func (a *app) awaitShards(ctx context.Context, t *planev1.Topic) error {
	var next uint32
	since, named := time.Now(), false
	return a.awaitFrom(ctx, pollInterval/10, func(ctx context.Context) (bool, error) {
		for ; next < t.GetPartitions(); next, since, named = next+1, time.Now(), false {
			m, err := a.readMove(ctx, &planev1.Partition{TopicId: t.GetTopicId(), Index: next}, 0)
			switch {
			case err != nil:
				return false, err
			case m.GetAssignment() == nil:
				return true, cluster.NoTopic(t.GetName())
			case m.GetAssignment().GetOpened():
				continue
			case !named && time.Since(since) > slowShard:
				named = true
				cmdline.Fprintf(a.stderr, "waiting for %s to open %s; Ctrl-C stops waiting, not the import; see: %s\n",
					m.GetAssignment().GetOwner(), cluster.FormatPartition(t.GetName(), next), cmdline.Status)
			}
			return false, nil
		}
		return true, nil
	}, func(context.Context) error {
		return withCode(codeTimeout, fmt.Errorf("%s is imported, but %s is not open yet, and its agent keeps trying; "+
			"see: %s", t.GetName(), cluster.FormatPartition(t.GetName(), next), cmdline.Status))
	})
}

func printImport(w io.Writer, req *planev1.AdoptDirectoryRequest, m *planev1.AdoptDirectoryResponse) {
	nodes := map[string]bool{}
	for _, shard := range req.GetShards() {
		nodes[shard.GetNodeId()] = true
	}
	shards := plural(len(req.GetShards()), "shard") + " on " + plural(len(nodes), "node")
	switch {
	case m.GetRevision() == 0:
		cmdline.Fprintf(w, "%s can be imported as %s; nothing was changed\n", shards, req.GetTopic())
	case req.GetDryRun():
		cmdline.Fprintf(w, "%s is already imported: %s\n", req.GetTopic(), shards)
	default:
		cmdline.Fprintf(w, "%s is imported and open: %s\n", req.GetTopic(), shards)
	}
	if m.GetTopic().GetBalanceOff() && !req.GetDryRun() {
		cmdline.Fprintf(w, "balancing is off; once all clients follow the routes, turn it on with: %s\n",
			cmdline.TopicUpdate.With(req.GetTopic(), "--balance", "on"))
	}
	for _, h := range m.GetHindrances() {
		cmdline.Fprintf(w, "warning: %s\n", h)
	}
}
