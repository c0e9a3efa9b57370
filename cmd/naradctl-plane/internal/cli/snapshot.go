package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/daemon"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

func (a *app) snapshotCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Back up and restore the control plane",
		Long: `Back up the control plane, and restore it after a permanent loss of quorum.

A backup contains ownership, topics, nodes, settings and grants. It contains no partition data.
The leader keeps backups on up to three agents' hosts, which "setup --restore" uses.`,
	}
	cmd.AddCommand(a.snapshotSaveCommand(), a.snapshotRestoreCommand(), a.snapshotShowCommand(),
		a.snapshotAcceptCommand())
	return cmd
}

func (a *app) snapshotSaveCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Write a backup to a file",
		Long: `Write a point-in-time backup of the control plane, streamed from a running controller. The backup is
verified and synced before it replaces FILE.

With --data-dir, read the state of a stopped controller instead. Use this after losing the quorum or
after an etcd rollback. The backup has all changes in that controller's Raft log, even after a crash. With
etcd, the last changes before a crash may be missing.`,
		Example: "  naradctl-plane cluster snapshot save /backup/plane-$(date +%F).snap",
		RunE: func(cmd *cobra.Command, args []string) error {
			h, size, err := a.saveSnapshot(cmd.Context(), args[0], dir)
			if err != nil {
				return err
			}
			cmdline.Fprintf(a.stdout, "saved %s: %s, revision %d of cluster %s, by %s\n",
				args[0], humanize.IBytes(uint64(size)), h.Revision, h.ClusterID, h.Controller)
			return nil
		},
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "read a stopped controller's data directory instead of the cluster")
	return cmd
}

// saveSnapshot writes a backup to a temporary file, verifies it, and renames it to file.
func (a *app) saveSnapshot(ctx context.Context, file, dir string) (h fsm.BackupHeader, size int64, err error) {
	ctx, cancel := a.limit(ctx, true)
	defer cancel()
	part, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".part-*")
	if err != nil {
		return h, 0, fmt.Errorf("create the backup file: %w", err)
	}
	defer func() {
		_ = part.Close()
		if err != nil {
			_ = os.Remove(part.Name())
		}
	}()
	if dir != "" {
		err = daemon.ExportBackup(dir, part, func(err error) { cmdline.Fprintln(a.stderr, "warning:", err) })
	} else {
		// After an error, the next controller starts the stream from the beginning.
		err = a.eachController(ctx, func(ctx context.Context, c planev1connect.ClusterServiceClient) error {
			return receiveSnapshot(ctx, c, part)
		})
	}
	if err != nil {
		return h, 0, err
	}
	if _, err := part.Seek(0, io.SeekStart); err != nil {
		return h, 0, err
	}
	if h, err = fsm.VerifyBackup(part); err != nil {
		return h, 0, fmt.Errorf("the received backup is incomplete or corrupt: %w", err)
	}
	if size, err = part.Seek(0, io.SeekEnd); err != nil {
		return h, 0, err
	}
	if err := part.Sync(); err != nil {
		return h, 0, fmt.Errorf("sync the backup: %w", err)
	}
	if err := os.Rename(part.Name(), file); err != nil {
		return h, 0, fmt.Errorf("rename the backup file: %w", err)
	}
	return h, size, atomicfile.SyncDir(filepath.Dir(file))
}

// snapshotIdleLimit bounds the wait for one chunk of a backup. A link that drops large packets reports no error.
const snapshotIdleLimit = 30 * time.Second

var errSnapshotStalled = errors.New("the backup has stalled: check the controller's disk, the network and its MTU")

func receiveSnapshot(ctx context.Context, c planev1connect.ClusterServiceClient, f *os.File) error {
	if err := f.Truncate(0); err != nil {
		return err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(snapshotIdleLimit, func() { cancel(errSnapshotStalled) })
	defer idle.Stop()
	stream, err := c.SaveSnapshot(ctx, &planev1.SaveSnapshotRequest{})
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	defer stream.Close() //nolint:errcheck // Everything was read, or an error is returned.
	for {
		idle.Reset(snapshotIdleLimit)
		m, err := stream.Receive()
		idle.Stop()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		if _, err := f.Write(m.GetData()); err != nil {
			return fmt.Errorf("write the backup: %w", err)
		}
	}
}

// eachController calls fn with one controller at a time until it succeeds, because a stream cannot fail over midway.
func (a *app) eachController(
	ctx context.Context, fn func(context.Context, planev1connect.ClusterServiceClient) error,
) error {
	var unreachable client.UnreachableError
	for _, address := range a.addrs {
		c, err := a.connectOne(address)
		if err != nil {
			return err
		}
		err = fn(ctx, c.Cluster())
		c.Close()
		if err == nil {
			return nil
		}
		if r := cluster.ReasonOf(wire.ErrorFromConnect(err)); r != 0 && r != cluster.ReasonNoLeader {
			return a.explain(err)
		}
		attempt := client.Attempt{Address: strings.TrimSpace(address), Err: err}
		unreachable.Attempts = append(unreachable.Attempts, attempt)
	}
	unreachable.Party = "controller"
	return a.explain(&unreachable)
}

func (a *app) snapshotShowCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "show FILE",
		Short:   "Verify a backup and show its metadata",
		Example: "  naradctl-plane cluster snapshot show /backup/plane-2026-12-02.snap",
		RunE: func(_ *cobra.Command, args []string) error {
			f, err := os.Open(args[0])
			if err != nil {
				return err
			}
			defer f.Close()
			h, err := fsm.VerifyBackup(f)
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			created := h.CreatedAt.Format(time.RFC3339)
			return a.printFields(map[string]any{
				"clusterId": string(h.ClusterID), "revision": fmt.Sprint(uint64(h.Revision)), "createdAt": created,
				"controller": string(h.Controller), "version": h.Version,
			}, func(w io.Writer) {
				row(w, "cluster", h.ClusterID)
				row(w, "revision", h.Revision)
				row(w, "created", created)
				row(w, "by", fmt.Sprintf("%s (%s)", h.Controller, h.Version))
			})
		},
	}
}

const restoreLong = `Create the data directory of a new cluster's first controller from a backup.

Use this after a permanent loss of quorum. On hosts from setup, "setup --restore" performs these steps:

  1. Stop and disable all old controllers. Agents keep serving meanwhile.
  2. Restore on one host, and start the controller at an address that the agents are configured with.
  3. Start the other controllers with empty data directories, and --join instead of --peers. With access
     control, admit them first.
  4. Agents reconnect and report their copies, which restores ownership even for partitions that moved
     after the backup. "cluster status" shows what is still missing.

--backend selects the new cluster's backend, so a restore also migrates between raft and etcd. With
etcd, controller.etcd.prefix must be empty; start the other controllers with the same configuration,
empty data directories and no --join.

The result is a new cluster with its own ID, and agents that have joined it reject the old controllers.
Changes made after the backup are lost, so a token that was revoked later is valid again. No partition
data is deleted because of that, and newer topics are recovered from the agents. A restore can be
repeated with any backup of the cluster: agents join the cluster that was restored last, by this host's
clock.`

// maxAfterRevision bounds the revision that a restore starts after, so that later revisions still fit into an int64.
const maxAfterRevision uint64 = 1 << 62

func (a *app) snapshotRestoreCommand() *cobra.Command {
	var dir, name, advertise, backend string
	var after uint64
	cmd := &cobra.Command{
		Use:   "restore FILE --data-dir DIR --name NAME --advertise HOST:PORT",
		Short: "Create a new cluster's first controller from a backup",
		Long:  restoreLong,
		Example: `  naradctl-plane cluster snapshot restore plane.snap --data-dir /var/lib/naradctl-plane/controller \
      --name ctl-1 --advertise 10.0.0.1:7400
  naradctl-plane controller --name ctl-1 --listen 10.0.0.1:7400 --insecure
  naradctl-plane controller --name ctl-2 --listen 10.0.0.2:7400 --insecure --join 10.0.0.1:7400`,
		RunE: func(_ *cobra.Command, args []string) error {
			if dir == "" || name == "" || advertise == "" {
				return withCode(codeUsage, errors.New("--data-dir, --name and --advertise must be given"))
			}
			if err := errors.Join(config.CheckPath(dir), config.CheckController(advertise)); err != nil {
				return withCode(codeUsage, err)
			}
			if err := cluster.ValidateControllerName(cluster.ControllerName(name)); err != nil {
				return withCode(codeUsage, err)
			}
			if known := daemon.Backends(); !slices.Contains(known, backend) {
				return withCode(codeUsage,
					fmt.Errorf("--backend must be %s, is %q", strings.Join(known, " or "), backend))
			}
			if after > maxAfterRevision {
				return withCode(codeUsage, fmt.Errorf("--after-revision must be at most %d", maxAfterRevision))
			}
			h, id, restored, err := daemon.Restore(args[0], dir, name, advertise, backend, userName(),
				cluster.Revision(after))
			if err != nil {
				return err
			}
			cmdline.Fprintf(a.stdout, "restored %s of %s (revision %d of cluster %s) to %s\n",
				args[0], h.CreatedAt.Format(time.RFC3339), h.Revision, h.ClusterID, dir)
			cmdline.Fprintf(a.stdout, "the new cluster is %s; its revisions begin at %d\n", id, restored.Base)
			return a.explainRestore(args[0], restoredController{dir, name, advertise, backend})
		},
	}
	cmd.Flags().StringVar(&dir, "data-dir", "", "the controller's data directory; absent or empty")
	cmd.Flags().StringVar(&name, "name", "", "the controller's name")
	cmd.Flags().StringVar(&advertise, "advertise", "", "host:port that the controller will advertise")
	cmd.Flags().Uint64Var(&after, "after-revision", 0, "begin above this revision, if \"cluster status\" asks for it")
	cmd.Flags().StringVar(&backend, "backend", config.BackendRaft, "consensus backend of the new cluster: raft or etcd")
	return cmd
}
