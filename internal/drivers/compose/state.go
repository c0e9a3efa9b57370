package compose

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
)

// stateName is the file in a project's directory that holds its state.
const stateName = "naradctl-plane.json"

// state records how a project was started and which services ran. It moves with the project's files.
type state struct {
	invocation
	// Services has the services that had a container.
	Services map[string]serviceState `json:"services,omitempty"`
	// Stopping is set from the beginning of a stop until the project has started again.
	Stopping bool `json:"stopping,omitempty"`
	// Killed has the services that the latest stop had to kill.
	Killed []string `json:"killed,omitempty"`
	// Variables names the variables that the containers seem to have had from a shell.
	Variables []string `json:"variables,omitempty"`
	// Conversion is set while a conversion of volumes is unfinished.
	Conversion *conversion `json:"conversion,omitempty"`
}

// invocation holds the options with which Compose started a project. Paths inside the partition are relative to it.
type invocation struct {
	// Project is empty if the project has never been seen running. Compose then applies its defaults.
	Project  string   `json:"project,omitempty"`
	WorkDir  string   `json:"work_dir,omitempty"`
	Files    []string `json:"files,omitempty"`
	EnvFiles []string `json:"env_files,omitempty"`
	// Home is the home directory of the user who started it, if the files depend on that.
	Home string `json:"home,omitempty"`
}

type serviceState struct {
	Replicas  int       `json:"replicas"`
	Condition condition `json:"condition"`
	// Ports are the container's own TCP ports that were published, and on which it listened.
	Ports []uint16 `json:"ports,omitempty"`
}

// condition is how a service was before a stop, and so what its next start must reach.
type condition string

const (
	// stopped covers one-shot services. They run again, as with "compose up", unless they belong to a profile.
	stopped condition = "stopped"
	// unstable is a service that was restarting or unhealthy. It is started, but not waited for.
	unstable condition = "unstable"
	running  condition = "running"
	healthy  condition = "healthy"
)

// readState returns the zero state if there is none, or if the directory is fenced.
func readState(dir string) (s state, _ error) {
	path := filepath.Join(dir, stateName)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return s, nil
	}
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(text, &s); err != nil {
		return state{}, fmt.Errorf("%s is damaged (%w): remove it while the project runs", path, err)
	}
	return s, nil
}

// write makes the state durable. It leaves an equal file alone, so that a start changes nothing and needs no space.
func (s state) write(dir string) error {
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	path := filepath.Join(dir, stateName)
	text = append(text, '\n')
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}
	return atomicfile.Replace(path, text, 0o644)
}

// absolute resolves a path from an invocation against the partition's directory dir.
func absolute(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// relative is the inverse of absolute.
func relative(dir, path string) string {
	if rel, err := filepath.Rel(dir, path); err == nil && filepath.IsLocal(rel) {
		return rel
	}
	return path
}
