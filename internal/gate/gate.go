// Package gate keeps the files that decide whether systemd may start the unit of a managed database. The agent writes
// the files for the unit's ExecCondition to read, so a start needs no running agent. The package does not talk to
// systemd or to the cluster.
//
// Invariant I1: a gate is open only while its copy is resumable, and closes durably before a freeze. An open gate is
// represented by an existing file. Closing therefore needs no free space, and a lost file cannot start a database.
package gate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// Names that units and uninstallation scripts refer to, and that therefore never change.
const (
	// Command is the program's subcommand that calls Pass.
	Command = "gate"
	// DropIn is the name of the file that adds the gate to a unit.
	DropIn = "naradctl-plane-gate.conf"
	suffix = ".gate"
)

// RunDir holds the gates' marker files, which must not survive a reboot.
const RunDir = "/run/naradctl-plane-gates"

// ErrClosed is the refusal of a closed gate.
var ErrClosed = errors.New("this host does not serve its data: it has moved, is being moved, or was deleted")

var ownFile = destroy.Scratch("a file of a unit's gate")

// Question is the content of an open gate: the ownership to confirm before a start, and the daemons to ask.
type Question struct {
	Node      cluster.NodeID      `json:"node"`
	Partition cluster.PartitionID `json:"partition"`
	// Epoch is the latest at which the node is known to have owned the partition.
	Epoch cluster.Epoch `json:"epoch"`
	// Cluster is the node's cluster, and Origin the one from which any restores descend.
	Cluster cluster.ClusterID `json:"cluster"`
	Origin  cluster.ClusterID `json:"origin"`
	// Controllers and Agents are addresses.
	Controllers []string `json:"controllers"`
	Agents      []string `json:"agents"`
	// OfflineStart means that the service may start although no controller confirms its owner.
	OfflineStart bool `json:"offline_start"`
	// Directory is the server's data directory, and Born the birth time of the directory that was last served there,
	// in Unix nanoseconds. Born is zero if unknown.
	Directory string `json:"directory,omitempty"`
	Born      int64  `json:"born,omitempty"`
	// The remaining fields are the agent's TLS configuration.
	Cert        string `json:"cert,omitempty"`
	Key         string `json:"key,omitempty"`
	CA          string `json:"ca,omitempty"`
	TLSOptional bool   `json:"tls_optional,omitempty"`
}

// Gate is the gate of one unit.
type Gate struct {
	// Path is the file that exists while the gate is open.
	Path string
	// Run is the directory of the marker files that Permit and Owe write.
	Run string
}

// In returns the gate of a unit whose file is in dir.
func In(dir, unit string) Gate { return At(filepath.Join(dir, unit+suffix)) }

// At returns the gate with the given file.
func At(path string) Gate { return Gate{Path: path, Run: RunDir} }

// Unit returns the name of the gate's unit.
func (g Gate) Unit() string { return strings.TrimSuffix(filepath.Base(g.Path), suffix) }

func (g Gate) permit() string { return filepath.Join(g.Run, g.Unit()+".permit") }

func (g Gate) debt() string { return filepath.Join(g.Run, g.Unit()+".owed") }

// IsOpen reports whether the gate is open.
func (g Gate) IsOpen() bool {
	_, err := os.Stat(g.Path)
	return err == nil
}

// Open durably opens the gate, or updates its question. It writes nothing if that is unchanged.
func (g Gate) Open(q Question) error {
	text, err := json.Marshal(q)
	if err != nil {
		return err
	}
	if current, err := os.ReadFile(g.Path); err == nil && bytes.Equal(current, text) {
		return nil
	}
	return atomicfile.ReplaceState(g.Path, text)
}

// Close durably closes the gate.
func (g Gate) Close() error {
	return errors.Join(destroy.RemoveAll(g.permit(), ownFile), destroy.RemoveAll(g.Path, ownFile),
		atomicfile.SyncDir(filepath.Dir(g.Path)))
}

// Permit lets one start pass without a question, even through a closed gate. The permit ends with Revoke, or with the
// calling process.
func (g Gate) Permit() error { return g.mark(g.permit(), strconv.Itoa(os.Getpid())) }

// Revoke ends an unused permit.
func (g Gate) Revoke() error { return destroy.RemoveAll(g.permit(), ownFile) }

// Owe records that the agent must start the unit, although the unit has not crashed. The next successful Pass clears
// the record.
func (g Gate) Owe() error { return g.mark(g.debt(), "") }

// Owed reports whether a start was refused or Owe was called, and no start has passed since.
func (g Gate) Owed() bool {
	_, err := os.Stat(g.debt())
	return err == nil
}

func (g Gate) mark(path, text string) error {
	if err := os.MkdirAll(g.Run, 0o700); err != nil {
		return err
	}
	return atomicfile.ReplaceState(path, []byte(text))
}

// Pass returns nil if the unit may start now. It calls ask if the gate is open and the agent is not starting the unit.
func (g Gate) Pass(ask func(Question) error) error {
	if !g.takePermit() {
		// The agent may have asked for the same start while the question was in flight.
		if err := g.check(ask); !g.takePermit() && err != nil {
			return errors.Join(err, g.Owe())
		}
	}
	_ = destroy.RemoveAll(g.debt(), ownFile) // a debt that remains only costs a start after a later stop
	return nil
}

func (g Gate) check(ask func(Question) error) error {
	text, err := os.ReadFile(g.Path)
	if errors.Is(err, fs.ErrNotExist) {
		return ErrClosed
	}
	var q Question
	if err == nil {
		err = json.Unmarshal(text, &q)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", g.Path, err)
	}
	// systemd may start the unit before the agent has noticed that the directory's disk is missing.
	if id, err := fstree.IDOf(q.Directory + "/."); err == nil && id.Born != 0 && id.Born < q.Born {
		return fmt.Errorf("%s is older than the directory that was last served there: mount its disk, or see "+
			"docs/runbooks/missing-store.md", q.Directory)
	}
	if err := ask(q); err != nil {
		return err
	}
	if !g.IsOpen() {
		return ErrClosed // a freeze has begun meanwhile
	}
	return nil
}

// takePermit uses up the permit, so that Restart= cannot start a standby again.
func (g Gate) takePermit() bool {
	text, _ := os.ReadFile(g.permit()) // usually there is none
	pid, err := strconv.Atoi(string(text))
	return err == nil && pid > 0 && g.Revoke() == nil && syscall.Kill(pid, 0) == nil
}
