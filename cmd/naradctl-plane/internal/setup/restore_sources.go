package setup

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"path"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/backups"
	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// The files of a restore on a host. Only root can write to their directories.
const (
	restoreDir = "/var/lib/naradctl-plane-restore"
	// chosenFile is the backup being restored. It outlives an interruption, when the survivors' data may have moved.
	chosenFile = restoreDir + "/chosen.snap"
	// startedFile lists the new controllers, once the first has been restored.
	startedFile = restoreDir + "/controllers"
	// exportFile is the state of the host's controller, while it is being fetched.
	exportFile = "/run/naradctl-plane-export.snap"
)

// source is a backup with its content.
type source struct {
	plan.Backup
	data []byte
	// live means that the backup was just taken from a running quorum.
	live bool
}

// inspect verifies a backup. h is nil for a local file.
func inspect(h *host, description string, data []byte) (source, error) {
	c, err := fsm.InspectBackup(bytes.NewReader(data))
	if err != nil {
		return source{}, fmt.Errorf("%s: %w", description, err)
	}
	s := source{data: data, Backup: plan.Backup{
		Source: description, Cluster: string(c.ClusterID), Origin: string(c.Origin), Term: c.Term,
		Revision: uint64(c.Revision), CreatedAt: c.CreatedAt, Recovery: c.Recovery,
		Granted: len(c.Access.Grants) > 0, Enforced: c.Access.Enforced,
	}}
	if h != nil {
		s.Host = h.Host
	}
	for _, k := range c.Controllers {
		s.Controllers = append(s.Controllers, plan.Member{Name: string(k.Name), Address: k.Address})
	}
	for _, n := range c.Nodes {
		s.Nodes = append(s.Nodes, plan.Member{Name: string(n.ID), Address: n.Address})
	}
	return s, nil
}

func readBackup(file string) (source, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return source{}, err
	}
	return inspect(nil, file, data)
}

// download reads a backup, in parts that fit maxOutput.
func (h *host) download(ctx context.Context, file string) (data []byte, err error) {
	const partMiB = 32
	for len(data) <= 4*backups.MaxBytes {
		text, err := h.run(ctx, uploadTimeout, sh("[ -f %s ]\ndd if=%[1]s bs=1M skip=%s count=%s status=none | base64",
			file, fmt.Sprint(len(data)>>20), fmt.Sprint(partMiB)), nil)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", file, err)
		}
		part, err := base64.StdEncoding.DecodeString(text)
		if data = append(data, part...); err != nil || len(part) < partMiB<<20 {
			return data, err
		}
	}
	return nil, fmt.Errorf("%s is too large: restore it with \"cluster snapshot restore\"", file)
}

// storedBackups returns the newest intact backup of each cluster that a host has. It reports damaged ones to skipped.
func (h *host) storedBackups(ctx context.Context, skipped func(error)) (found []source, err error) {
	dir := path.Join(h.Daemons[plan.Agent].DataDir, backups.Folder)
	list := sh("[ ! -d %s ] || ls %[1]s\n", dir) + sh("[ ! -f %s ] || echo %[1]s", chosenFile)
	text, err := h.run(ctx, contactTimeout, list, nil)
	if err != nil {
		return nil, err
	}
	read := func(file string) (intact bool, err error) {
		data, err := h.download(ctx, file)
		if err != nil {
			return false, err
		}
		s, damage := inspect(h, h.SSH+":"+file, data)
		if damage != nil {
			skipped(damage)
			return false, nil
		}
		if file == chosenFile {
			s.Host = nil // it proves nothing about this host's agent
		}
		found = append(found, s)
		return true, nil
	}
	var files []backups.File
	for name := range strings.FieldsSeq(text) {
		if f, ok := backups.Parse(name); ok {
			files = append(files, f)
		} else if name == chosenFile {
			if _, err := read(name); err != nil {
				return nil, err
			}
		}
	}
	backups.SortNewestFirst(files)
	have := map[cluster.ClusterID]bool{}
	for _, f := range files {
		if !have[f.Cluster] {
			if have[f.Cluster], err = read(path.Join(dir, f.Name())); err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}

// hasLeader reports whether the host's controller is part of a quorum.
func (h *host) hasLeader(ctx context.Context) bool {
	var status planev1.GetClusterStatusResponse
	text, err := h.clusterCommand(ctx, "status")
	return err == nil && protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal([]byte(text), &status) == nil &&
		status.GetLeader() != ""
}

// fetchExport moves exportFile to this machine.
func (h *host) fetchExport(ctx context.Context) (source, error) {
	data, err := h.download(ctx, exportFile)
	if err == nil {
		_, err = h.run(ctx, contactTimeout, sh("rm -f %s", exportFile), nil)
	}
	if err != nil {
		return source{}, err
	}
	return inspect(nil, "the state of the controller on "+h.SSH, data)
}

// liveState returns the state of a controller that has a leader.
func (h *host) liveState(ctx context.Context) (source, error) {
	if _, err := h.clusterCommand(ctx, "snapshot", "save", exportFile); err != nil {
		return source{}, fmt.Errorf("its controller has a leader, but: %w", err)
	}
	s, err := h.fetchExport(ctx)
	s.live = true
	return s, err
}

// export returns the state of a stopped controller. problem holds the export's warning or error; after an error, s has
// no data. err means that the host could not be asked.
func (h *host) export(ctx context.Context) (s source, problem string, err error) {
	text, err := h.run(ctx, uploadTimeout, lock+sh(`rm -f %s
env -i %s cluster snapshot save %[1]s --data-dir %[3]s 2>&1 >/dev/null || true
[ ! -f %[1]s ] || printf exported`, exportFile, plan.BinaryFile, h.Daemons[plan.Controller].DataDir), nil)
	text, exported := strings.CutSuffix(text, "exported")
	if err == nil && exported {
		s, err = h.fetchExport(ctx)
	}
	return s, lastLines(text).Inline(), err
}
