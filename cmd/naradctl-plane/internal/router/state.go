package router

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/textfile"
)

// state lets a restarted router, or the watchdog, continue where a router has stopped.
type state struct {
	// Routes holds the last known endpoints, by partition ID.
	Routes map[string]savedRoute `json:"routes"`
	// Paused holds the backends that the router has paused.
	Paused map[string]bool `json:"paused"`

	path string // empty if nothing is saved
}

type savedRoute struct {
	Route
	Down bool
}

// hiddenSibling returns the path of a hidden file next to the output file.
func hiddenSibling(output, suffix string) string {
	return filepath.Join(filepath.Dir(output), "."+filepath.Base(output)+suffix)
}

// maxStateBytes allows for several hundred thousand routes.
const maxStateBytes = 256 << 20

func loadState(output string) (*state, error) {
	s := &state{path: hiddenSibling(output, ".state")}
	text, err := textfile.ReadBytes(s.path, maxStateBytes)
	if err == nil {
		err = json.Unmarshal(text, s)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w: delete it and restart the proxy", s.path, err)
	}
	if s.Paused == nil {
		s.Paused = map[string]bool{}
	}
	return s, nil
}

func (s *state) save() error {
	if s.path == "" {
		return nil
	}
	text, err := json.Marshal(s)
	if err == nil {
		_, err = replace(s.path, text)
	}
	if err != nil {
		return fmt.Errorf("save the router's state: %w", err)
	}
	return nil
}

var errLocked = errors.New("another router maintains it")

// lock excludes other routers from an output file until the result is closed.
func lock(ctx context.Context, output string, patience time.Duration) (*os.File, error) {
	f, err := os.OpenFile(hiddenSibling(output, ".lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("--write needs a writable directory: %w", err)
	}
	for end := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return f, nil
		}
		if errors.Is(err, syscall.EWOULDBLOCK) {
			if time.Now().Before(end) && ctx.Err() == nil {
				continue
			}
			err = errLocked
		}
		return nil, errors.Join(fmt.Errorf("lock %s: %w", output, err), f.Close())
	}
}
