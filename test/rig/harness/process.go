package harness

import (
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Process is one daemon. It can be killed and started again with the same addresses and directories.
type Process struct {
	Name string
	// Address is what others dial, Listen what it binds.
	Address, Listen string
	DataDir         string
	// Spawn starts the command; nil is its Start.
	Spawn func(*exec.Cmd) error
	// Debug is where it serves profiles; empty when it does not.
	Debug string
	// Args are the command line after the binary.
	Args []string
	// Env is added to the environment.
	Env    []string
	Binary string
	// LogPath receives standard output and error of every run, appended.
	LogPath string

	dialer   *Dialer
	starting sync.Mutex
	last     atomic.Pointer[run]
}

// run is one execution of a process.
type run struct {
	cmd  *exec.Cmd
	done chan struct{}
	err  error // valid once done is closed
}

func (r *run) over() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// signal succeeds if the process has exited, which it does slightly before done is closed.
func (r *run) signal(sig syscall.Signal) error {
	if err := r.cmd.Process.Signal(sig); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// Start runs the process.
func (p *Process) Start() error {
	p.starting.Lock()
	defer p.starting.Unlock()
	if p.Running() {
		return fmt.Errorf("start %s: it runs", p.Name)
	}
	if err := os.MkdirAll(filepath.Dir(p.LogPath), 0o755); err != nil {
		return err
	}
	logFile, err := os.OpenFile(p.LogPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	cmd := exec.Command(p.Binary, p.Args...)
	// Released daemons refuse a variable that they do not know.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, contextVariable+"=") })
	cmd.Env = append(cmd.Env, p.Env...)
	cmd.Stdout, cmd.Stderr = logFile, logFile
	// Use a separate process group, so that Ctrl-C reaches only the harness.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	spawn := p.Spawn
	if spawn == nil {
		spawn = (*exec.Cmd).Start
	}
	if err := spawn(cmd); err != nil {
		return errors.Join(fmt.Errorf("start %s: %w", p.Name, err), logFile.Close())
	}
	r := &run{cmd: cmd, done: make(chan struct{})}
	p.last.Store(r)
	go func() {
		r.err = cmd.Wait()
		_ = logFile.Close()
		close(r.done)
	}()
	return nil
}

// Partition returns the directory of an agent's copy of a log partition.
func (p *Process) Partition(topicID uint64, index uint32) string {
	return filepath.Join(p.DataDir, "store", "partitions", fmt.Sprint(topicID), fmt.Sprint(index))
}

// Running reports whether the process runs.
func (p *Process) Running() bool {
	r := p.last.Load()
	return r != nil && !r.over()
}

// Signal sends a signal to the running process.
func (p *Process) Signal(sig syscall.Signal) error {
	if !p.Running() {
		return fmt.Errorf("signal %s: it does not run", p.Name)
	}
	return p.last.Load().cmd.Process.Signal(sig)
}

// PID is the running process's id; zero when it does not run.
func (p *Process) PID() int {
	if !p.Running() {
		return 0
	}
	return p.last.Load().cmd.Process.Pid
}

// Done is closed when the present run has ended.
func (p *Process) Done() <-chan struct{} {
	if r := p.last.Load(); r != nil {
		return r.done
	}
	never := make(chan struct{})
	close(never)
	return never
}

// Err returns the last run's exit error. It is nil while the process runs and after exit code 0.
func (p *Process) Err() error {
	if r := p.last.Load(); r != nil && r.over() {
		return r.err
	}
	return nil
}

// waitFor waits until the process answers a request with 200.
func (p *Process) waitFor(ctx context.Context, client *http.Client, url string) error {
	return Poll(ctx, p.Name+" is ready", func() error {
		if !p.Running() {
			return Fatal(fmt.Errorf("it ended: %v\n%s", p.Err(), p.LogTail(2000)))
		}
		resp, err := client.Get(url)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		return Check(resp.StatusCode == http.StatusOK, "%s answers %s", url, resp.Status)
	})
}

// Kill ends the process by SIGKILL and waits for its end.
func (p *Process) Kill() error {
	r := p.last.Load()
	if r == nil {
		return nil
	}
	if err := r.signal(syscall.SIGKILL); err != nil {
		return err
	}
	<-r.done
	return nil
}

// Stop sends SIGTERM, and kills the process after the grace period.
func (p *Process) Stop(grace time.Duration) error {
	r := p.last.Load()
	if r == nil {
		return nil
	}
	if err := errors.Join(r.signal(syscall.SIGCONT), r.signal(syscall.SIGTERM)); err != nil {
		return err
	}
	select {
	case <-r.done:
		return nil
	case <-time.After(grace):
		return errors.Join(fmt.Errorf("stop %s: it did not end within %s", p.Name, grace), p.Kill())
	}
}

// LogTail returns the last bytes of the log.
func (p *Process) LogTail(n int64) string {
	f, err := os.Open(p.LogPath)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	if size, err := f.Seek(0, io.SeekEnd); err == nil {
		_, _ = f.Seek(max(0, size-n), io.SeekStart)
	}
	b, err := io.ReadAll(f)
	if err != nil {
		return err.Error()
	}
	return string(b)
}

// Suspend simulates a host suspend. After resume, the process's wall clock has advanced but its monotonic clock has
// not. This affects only time.Time values, not timers or the kernel's clocks.
func (p *Process) Suspend() (resume func() error, err error) {
	at, err := epochOf(p.Binary)
	if err != nil {
		return nil, fmt.Errorf("suspend %s: %w", p.Name, err)
	}
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return nil, err
	}
	began, pid := time.Now(), p.PID()
	return func() error {
		return errors.Join(addAtAddress(pid, at, time.Since(began)), p.Signal(syscall.SIGCONT))
	}, nil
}

// epochOf returns the address of the variable from which a Go binary counts monotonic time.
func epochOf(binary string) (int64, error) {
	f, err := elf.Open(binary)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	symbols, err := f.Symbols()
	if err != nil {
		return 0, err
	}
	for _, s := range symbols {
		if s.Name == "time.startNano" && s.Size == 8 && f.Type == elf.ET_EXEC {
			return int64(s.Value), nil
		}
	}
	return 0, fmt.Errorf("%s does not say where its clock begins", binary)
}

// addAtAddress adds a duration to the integer at an address in a stopped process.
func addAtAddress(pid int, at int64, by time.Duration) error {
	f, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	var b [8]byte
	_, err = f.ReadAt(b[:], at)
	if err == nil {
		binary.NativeEndian.PutUint64(b[:], binary.NativeEndian.Uint64(b[:])+uint64(by))
		_, err = f.WriteAt(b[:], at)
	}
	return errors.Join(err, f.Close())
}
