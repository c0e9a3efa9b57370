package router

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

// PgBouncer never ends a pause on its own. A watchdog process therefore outlives the router, and resumes the proxy if
// the router's heartbeats stop.
const (
	// restartGrace lets a restarted router take over the waiting clients.
	restartGrace = 5 * time.Second
	// hungAfter is how long the watchdog waits for a heartbeat. It exceeds the longest step of a working router.
	hungAfter = 30 * time.Second
	// maxResumeAttempts bounds the watchdog's life if the proxy is gone too.
	maxResumeAttempts = 12
)

// watchdog is the router's end of the watchdog process.
type watchdog struct {
	command []string
	pipe    *os.File
}

// beat sends a heartbeat. It starts the process if there is none.
func (w *watchdog) beat() error {
	if w.pipe != nil {
		err := w.pipe.SetWriteDeadline(time.Now().Add(time.Second))
		if _, writeErr := w.pipe.Write([]byte{0}); err == nil && writeErr == nil {
			return nil
		}
		w.close()
	}
	heartbeats, pipe, err := os.Pipe()
	if err != nil {
		return err
	}
	defer heartbeats.Close()
	cmd := exec.Command(w.command[0], w.command[1:]...)
	cmd.Stdin, cmd.Stderr = heartbeats, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return errors.Join(fmt.Errorf("start the watchdog: %w", err), pipe.Close())
	}
	w.pipe = pipe
	go func() { _ = cmd.Wait() }() // reaps a watchdog that exits before the router
	return nil
}

func (w *watchdog) close() {
	if w.pipe != nil {
		_ = w.pipe.Close()
		w.pipe = nil
	}
}

// Watchdog is the body of the watchdog process. It returns once heartbeats is closed and nothing is left to resume.
func Watchdog(ctx context.Context, heartbeats io.Reader, p Proxy, output string, log io.Writer) error {
	signal.Ignore(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer p.close()
	beats := make(chan struct{})
	go func() {
		defer close(beats)
		for buf := make([]byte, 512); ; beats <- struct{}{} {
			if _, err := heartbeats.Read(buf); err != nil {
				return
			}
		}
	}()
	for alive := true; alive; {
		select {
		case _, alive = <-beats:
		case <-time.After(hungAfter):
			st, err := loadState(output)
			if err == nil {
				err = resumeAll(ctx, p, st)
			}
			if err != nil {
				logf(log, "the router is unresponsive, and the proxy cannot be resumed: %v", err)
			}
		}
	}
	st, err := loadState(output)
	if err != nil || len(st.Paused) == 0 {
		return err
	}
	logf(log, "the router has exited with clients held; resuming in %s unless it restarts", restartGrace)
	for range maxResumeAttempts {
		time.Sleep(restartGrace)
		if err = resumeAbandoned(ctx, p, output); err == nil || errors.Is(err, errLocked) ||
			errors.Is(err, os.ErrNotExist) {
			return nil
		}
	}
	return err
}

func resumeAbandoned(ctx context.Context, p Proxy, output string) error {
	held, err := lock(ctx, output, 0)
	if err != nil {
		return err
	}
	defer held.Close()
	st, err := loadState(output)
	if err != nil {
		return err
	}
	return errors.Join(resumeAll(ctx, p, st), st.save())
}
