package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"text/template"
	"time"
)

// routeFile is a file that is made of the routes, and what has it read.
type routeFile struct {
	template, path, command string

	parsed *template.Template
	out    io.Writer // gets the result when there is no file
	said   io.Writer // gets what the command says, and what goes wrong while the file is kept
	ran    bool      // the command has had the present file
}

// load checks the flags.
func (f *routeFile) load() error {
	switch {
	case f.template == "" && f.path+f.command != "":
		return errors.New("--write and --run need --template: it says what is written")
	case f.command != "" && f.path == "":
		return errors.New("--run needs --write: the command reads that file")
	case f.template == "":
		return nil
	}
	text, err := os.ReadFile(f.template)
	if err != nil {
		return fmt.Errorf("--template: %w", err)
	}
	add := func(a, b any) (int, error) {
		var x, y int
		_, err := fmt.Sscan(fmt.Sprint(a, " ", b), &x, &y)
		return x + y, err
	}
	f.parsed, err = template.New(filepath.Base(f.template)).Funcs(template.FuncMap{"add": add}).Parse(string(text))
	if err != nil {
		return fmt.Errorf("--template: %w", err)
	}
	// A field that does not exist shows before anything is written.
	example, err := f.render([]route{{Topic: "example", Node: "node-1", Host: "localhost", Address: "localhost:7500"}})
	switch info, serr := os.Stat(f.path); {
	case err != nil:
		return fmt.Errorf("--template: %w (a partition has .Topic, .Index, .Node, .Host and .Address)", err)
	case len(bytes.TrimSpace(example)) == 0:
		return fmt.Errorf("--template: %s makes an empty file; {{range .Partitions}} … {{end}} lists them", f.template)
	case serr == nil && info.IsDir():
		return fmt.Errorf("--write: %s is a directory: name the file", f.path)
	}
	return nil
}

func (f *routeFile) render(rs []route) ([]byte, error) {
	var b bytes.Buffer
	err := f.parsed.Execute(&b, struct{ Partitions []route }{rs})
	return b.Bytes(), err
}

// update has the file say where the partitions are, and the command read it.
func (f *routeFile) update(ctx context.Context, rs []route) error {
	text, err := f.render(rs)
	if err != nil {
		return err
	}
	if f.path == "" {
		_, err := f.out.Write(text)
		return err
	}
	changed, err := replace(f.path, text)
	if err != nil {
		return fmt.Errorf("write the routes: %w", err)
	}
	if f.ran = f.ran && !changed; f.ran || f.command == "" {
		return nil
	}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", f.command)
	cmd.Stdout, cmd.Stderr = f.said, f.said
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 5 * time.Second
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s is written, but %q failed: %w", f.path, f.command, err)
	}
	f.ran = true
	return nil
}

// retryRoutes is how long after a failure the file is written again, or its command run.
const retryRoutes = 5 * time.Second

// keep updates the file each time that something has changed, until end is called. What fails is said and tried again.
func (f *routeFile) keep(ctx context.Context, list func() []route) (changed func() error, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	news, done := make(chan struct{}, 1), make(chan struct{})
	changed = func() error {
		select {
		case news <- struct{}{}:
		default: // the next update has it, too
		}
		return nil
	}
	go func() {
		defer close(done)
		var again <-chan time.Time
		for {
			select {
			case <-ctx.Done():
				return
			case <-news:
			case <-again:
			}
			again = nil
			if err := f.update(ctx, list()); err != nil && ctx.Err() == nil {
				fmt.Fprintf(f.said, "%s  trying again: %v\n", time.Now().UTC().Format(time.RFC3339), err)
				again = time.After(retryRoutes)
			}
		}
	}()
	return changed, func() { cancel(); <-done }
}

// replace has a file hold text, with the owner and the mode that it has. It says whether that changed it.
func replace(path string, text []byte) (bool, error) {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	old, err := os.ReadFile(path)
	if err == nil && bytes.Equal(old, text) {
		return false, nil
	}
	mode, uid, gid := fs.FileMode(0o644), -1, -1
	if info, err := os.Stat(path); err == nil {
		mode = info.Mode().Perm()
		if s, ok := info.Sys().(*syscall.Stat_t); ok {
			uid, gid = int(s.Uid), int(s.Gid)
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	tmp, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-")
	if err != nil {
		return false, err
	}
	defer os.Remove(tmp.Name())
	_, err = tmp.Write(text)
	err = errors.Join(err, tmp.Chmod(mode), tmp.Sync())
	if uid >= 0 {
		err = errors.Join(err, tmp.Chown(uid, gid))
	}
	if err = errors.Join(err, tmp.Close()); err != nil {
		return false, err
	}
	return true, os.Rename(tmp.Name(), path)
}
