package dbhost

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/gate"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// Definition identifies the files that define a unit on one host: the unit file, drop-ins and environment files. The
// files control what systemd runs as root, so the agent only compares the files and leaves the copying to an operator.
type Definition struct {
	// Host is the address of that host.
	Host string `json:"host"`
	// Parts are keyed by what systemd identifies them by: the name of a unit file or drop-in, or else the path.
	Parts map[string]Part `json:"parts"`
}

// Part is one file of a Definition. Only a digest leaves the host, because the content may be secret.
type Part struct {
	Path   string `json:"path"`
	Digest string `json:"digest"`
}

// OfferUnit returns the definition of a source's unit, or an error if the server's configuration cannot move.
func (h Host) OfferUnit(ctx context.Context, u *Unit) (*Definition, error) {
	if u.Problem != "" {
		return nil, errors.New(u.Problem)
	}
	return h.readDefinition(ctx, u.Name)
}

// readDefinition returns the definition of a unit on this host.
func (h Host) readDefinition(ctx context.Context, unit string) (*Definition, error) {
	state, err := readUnit(ctx, unit, "LoadState", "FragmentPath", "DropInPaths", "EnvironmentFiles",
		"NeedDaemonReload")
	switch {
	case err != nil:
		return nil, err
	case state["LoadState"] == "not-found":
		return nil, fmt.Errorf("%s does not have the unit %s: install the server's package there", h.Address, unit)
	case state["LoadState"] != "loaded":
		return nil, fmt.Errorf("%s is %s on %s: see %s", unit, state["LoadState"], h.Address,
			cmdline.New("systemctl", "status", unit).On(h.Address))
	case state["NeedDaemonReload"] == "yes":
		return nil, cmdline.Errorf("the files of %s have changed on %s since systemd read them:%s", unit, h.Address,
			cmdline.Offer("", hostcmd.Root("systemctl", "daemon-reload").On(h.Address)))
	}
	d := &Definition{Host: h.Address, Parts: map[string]Part{}}
	for key, path := range state.definingFiles() {
		text, err := os.ReadFile(path)
		if Absent(err) {
			continue // an optional environment file
		}
		if err != nil {
			return nil, fmt.Errorf("compare the files of %s: %w", unit, err)
		}
		d.Parts[key] = Part{Path: path, Digest: digestSettings(string(text))}
	}
	return d, nil
}

// definingFiles returns the paths of a Definition's parts. It leaves out the gate, and the drop-ins that the host
// applies to all of its services.
func (u unitState) definingFiles() map[string]string {
	files := map[string]string{filepath.Base(u["FragmentPath"]): u["FragmentPath"]}
	for path := range strings.FieldsSeq(u["DropInPaths"]) {
		if name := filepath.Base(path); name != gate.DropIn && filepath.Base(filepath.Dir(path)) != "service.d" {
			files[name] = path
		}
	}
	for line := range strings.Lines(u["EnvironmentFiles"]) {
		pattern, _, _ := strings.Cut(line, " (ignore_errors=")
		paths, _ := filepath.Glob(pattern) // a malformed pattern matches nothing
		for _, path := range paths {
			files[path] = path
		}
	}
	return files
}

// digestSettings returns the SHA-256 of a unit or environment file, ignoring comments and empty lines.
func digestSettings(text string) string {
	hash := sha256.New()
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' && line[0] != ';' {
			fmt.Fprintln(hash, line)
		}
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}

// CompareDefinition returns an error unless a unit is defined here as it is on a move's source.
func (h Host) CompareDefinition(ctx context.Context, unit string, source *Definition) error {
	own, err := h.readDefinition(ctx, unit)
	if err != nil || source == nil {
		return err
	}
	return own.differenceFrom(unit, source)
}

func (d *Definition) differenceFrom(unit string, source *Definition) error {
	var paths []string
	var commands []cmdline.Command
	for _, key := range slices.Sorted(maps.Keys(source.Parts)) {
		if want := source.Parts[key]; d.Parts[key].Digest != want.Digest {
			paths = append(paths, want.Path)
			commands = append(commands, d.copyCommand(source.Host, want.Path, d.placeOf(key, want.Path, unit)))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(d.Parts)) {
		if _, wanted := source.Parts[key]; !wanted {
			path := d.Parts[key].Path
			paths = append(paths, path)
			commands = append(commands, hostcmd.Root("mv", "--backup=numbered", path, path+".unused").On(d.Host))
		}
	}
	if len(paths) == 0 {
		return nil
	}
	commands = append(commands, hostcmd.Root("systemctl", "daemon-reload").On(d.Host))
	return cmdline.Errorf("%s is defined differently on %s than on %s, by %s; systemd runs these files as root, so "+
		"the agent does not copy them:%s", unit, d.Host, source.Host, strings.Join(paths, ", "),
		cmdline.Offer("gives the new host the source's files, and renames the new host's own files",
			cmdline.All(commands...)))
}

// placeOf returns where to install, on this host, the Part that another host has at path. A unit file or drop-in from a
// package is placed below /etc, so that no package's file is overwritten.
func (d *Definition) placeOf(key, path, unit string) string {
	packaged := func(path string) bool { return strings.HasPrefix(path, "/usr/") || strings.HasPrefix(path, "/lib/") }
	switch own := d.Parts[key].Path; {
	case key == path:
		return path
	case own != "" && !packaged(own):
		return own
	case !packaged(path):
		return path
	case key == cluster.UnitFile(unit):
		return filepath.Join(hostcmd.UnitDir, key)
	}
	return filepath.Join(hostcmd.UnitDir, unit+".d", key)
}

// copyCommand returns the command that copies a file from the host source to d.Host, through the operator's
// workstation. An environment file may hold secrets, and so gets mode 600.
func (d *Definition) copyCommand(source, from, to string) cmdline.Command {
	mode := "600"
	if strings.Contains(to, "/systemd/") {
		mode = "644"
	}
	read := hostcmd.Root("cat", from).On(source)
	// A pipe hides a failure to read, which would install an empty file.
	return cmdline.All(hostcmd.Root("test", "-r", from).On(source), cmdline.Pipe(read,
		hostcmd.Root("install", "-D", "--backup=numbered", "-m", mode, "/dev/stdin", to).On(d.Host)))
}
