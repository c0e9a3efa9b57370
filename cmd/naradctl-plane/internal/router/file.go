package router

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"text/template"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
)

// File renders routes with a template.
type File struct {
	// Template and Path are file names. Command is a line for sh that makes a program read Path.
	Template, Path, Command string
	// ListenPorts maps topics to the ListenPort of their first partition.
	ListenPorts map[string]int
	// Out receives the result if Path is empty. Log receives the command's output and warnings.
	Out, Log io.Writer

	parsed                         *template.Template
	usesEndpoints, usesListenPorts bool
	ran                            bool // the command has succeeded since the last change
}

var (
	endpointField   = regexp.MustCompile(`\{\{[^}]*\.(Endpoint|ServiceHost|Port)\b`)
	listenPortField = regexp.MustCompile(`\{\{[^}]*\.ListenPort\b`)
)

// Load validates the fields and parses the template, if there is one.
func (f *File) Load() error {
	switch {
	case f.Template == "" && f.Path+f.Command != "":
		return errors.New("--write and --run need --template")
	case f.Command != "" && f.Path == "":
		return errors.New("--run needs --write: the command reads that file")
	case f.Template == "":
		return nil
	}
	text, err := textfile.Read(f.Template)
	if err != nil {
		return fmt.Errorf("--template: %w", err)
	}
	f.usesEndpoints, f.usesListenPorts = endpointField.Match(text), listenPortField.Match(text)
	if len(f.ListenPorts) > 0 && !f.usesListenPorts {
		return fmt.Errorf("--listen-port has no effect: %s does not use .ListenPort", f.Template)
	}
	add := func(a, b any) (int, error) {
		x, errX := strconv.Atoi(fmt.Sprint(a))
		y, errY := strconv.Atoi(fmt.Sprint(b))
		return x + y, errors.Join(errX, errY)
	}
	f.parsed, err = template.New(filepath.Base(f.Template)).Funcs(template.FuncMap{"add": add}).Parse(string(text))
	if err != nil {
		return fmt.Errorf("--template: %w", err)
	}
	// Find unknown fields before anything is written.
	example, err := f.execute([]Route{{
		Topic: "example", Node: "node-1", Host: "localhost", Address: "localhost:7500",
		ServiceHost: "localhost", Port: 1,
	}})
	switch info, statErr := os.Stat(f.Path); {
	case err != nil:
		return fmt.Errorf("--template: %w (a partition has .Topic, .Index, .Node, .Host, .Address, "+
			".Endpoint, .ServiceHost, .Port and .ListenPort)", err)
	case len(bytes.TrimSpace(example)) == 0:
		return fmt.Errorf("--template: %s makes an empty file; {{range .Partitions}} … {{end}} lists them", f.Template)
	case statErr == nil && info.IsDir():
		return fmt.Errorf("--write: %s is a directory: name the file", f.Path)
	}
	return nil
}

func (f *File) execute(routes []Route) ([]byte, error) {
	var b bytes.Buffer
	err := f.parsed.Execute(&b, struct{ Partitions []Route }{routes})
	return b.Bytes(), err
}

// render executes the template with the routes. It fails if two partitions would share a port.
func (f *File) render(routes []Route) ([]byte, error) {
	if f.usesListenPorts {
		routes = slices.Clone(routes)
		if err := assignListenPorts(routes, f.ListenPorts); err != nil {
			return nil, err
		}
	}
	text, err := f.execute(routes)
	if err != nil {
		return nil, err
	}
	return text, checkBinds(string(text))
}

// update writes the file, and runs the command unless it has already succeeded for this content.
func (f *File) update(ctx context.Context, routes []Route) error {
	changed, err := f.write(routes)
	if err != nil {
		return err
	}
	return f.run(ctx, changed)
}

func (f *File) write(routes []Route) (changed bool, err error) {
	text, err := f.render(routes)
	if err != nil {
		return false, err
	}
	if f.Path == "" {
		_, err := f.Out.Write(text)
		return true, err
	}
	if changed, err = replace(f.Path, text); err != nil {
		return false, fmt.Errorf("write the routes: %w", err)
	}
	return changed, nil
}

func (f *File) run(ctx context.Context, changed bool) error {
	if f.ran = f.ran && !changed; f.ran || f.Command == "" {
		return nil
	}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", f.Command)
	cmd.Stdout, cmd.Stderr = f.Log, f.Log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 5 * time.Second
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s is written, but %q failed: %w", f.Path, f.Command, err)
	}
	f.ran = true
	return nil
}

// replace writes a file atomically, keeping its owner and mode. It reports whether the content has changed.
func replace(path string, text []byte) (bool, error) {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	old, err := textfile.ReadBytes(path, len(text))
	if err == nil && bytes.Equal(old, text) {
		return false, nil
	}
	return true, atomicfile.Rewrite(path, text, 0o644)
}
