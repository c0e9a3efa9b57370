// Package kept describes the proxies that keep the addresses of services on their former host: their names, and the
// status that each publishes for the agent and the CLI.
//
// The package neither installs nor runs a proxy. A status exists only while the proxy's unit runs, because systemd
// removes the status directory when the unit stops.
package kept

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
)

const (
	// prefix starts the name of each proxy's unit and directories.
	prefix     = "naradctl-plane-keep-"
	statusFile = "status.json"
	// UnitPattern matches the units of all proxies.
	UnitPattern = prefix + "*.service"
	// RunDir and StateDir are where systemd creates a unit's RuntimeDirectory and StateDirectory.
	RunDir   = "/run"
	StateDir = "/var/lib"

	maxStatusBytes = 1 << 20
)

// Name returns the name shared by a partition's proxy, the proxy's unit and the proxy's directories.
func Name(topic string, index uint32) string { return fmt.Sprintf("%s%s-%d", prefix, topic, index) }

// Status is the published state of a running proxy.
type Status struct {
	Node  string `json:"node"`
	Topic string `json:"topic"`
	Index uint32 `json:"index"`
	// Addresses are the addresses that the proxy keeps. Backends holds their targets, and is empty until the service
	// has left the host.
	Addresses []string `json:"addresses"`
	Backends  []string `json:"backends"`
	// Allow lists the networks that the proxy admits besides its own host. If it is empty, all clients are admitted.
	Allow []string `json:"allow,omitempty"`
	// Refused lists the clients that were not admitted.
	Refused []Client `json:"refused,omitempty"`
	// Following means that the proxy has received the routes since it started.
	Following bool `json:"following"`
	// Problem explains why the proxy cannot listen, follow the service or serve its clients. Each line is one problem.
	Problem string `json:"problem,omitempty"`
	// Clients lists the clients that have connected since Since.
	Since   time.Time `json:"since"`
	Clients []Client  `json:"clients"`
}

// Client counts the connections from one address.
type Client struct {
	Address netip.Addr `json:"address"`
	Open    int        `json:"open"`
	Total   uint64     `json:"total"`
	// Last is when its latest connection began or ended.
	Last time.Time `json:"last"`
}

// Publish replaces the status in the proxy's directory below runDir.
func (s Status) Publish(runDir string) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return atomicfile.Replace(filepath.Join(runDir, Name(s.Topic, s.Index), statusFile), text, 0o644)
}

// Read returns the status of a partition's proxy. The error is fs.ErrNotExist if none runs.
func Read(runDir, topic string, index uint32) (Status, error) {
	return read(filepath.Join(runDir, Name(topic, index), statusFile))
}

func read(path string) (s Status, err error) {
	text, err := textfile.ReadBytes(path, maxStatusBytes)
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(text, &s); err != nil {
		return Status{}, fmt.Errorf("read %s: %w", path, err)
	}
	return s, nil
}

// List returns the readable statuses of a node's proxies.
func List(runDir, node string) (all []Status) {
	paths, _ := filepath.Glob(filepath.Join(runDir, prefix+"*", statusFile)) // the pattern is valid
	for _, path := range paths {
		if s, err := read(path); err == nil && s.Node == node {
			all = append(all, s)
		}
	}
	return all
}
