//go:build faults

package faults

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Enabled reports whether this binary has fault points.
const Enabled = true

// trap is an armed fault.
type trap struct {
	Arm
	hits    int
	release chan struct{}
}

var armed struct {
	sync.Mutex
	list []*trap
	hits map[string]int
}

// EnvArm names the environment variable with a JSON list of Arm to start with.
const EnvArm = "NARADPLANE_FAULTS"

func init() {
	armed.hits = map[string]int{}
	if s := os.Getenv(EnvArm); s != "" {
		var list []Arm
		if err := json.Unmarshal([]byte(s), &list); err != nil {
			panic(fmt.Sprintf("%s: %v", EnvArm, err))
		}
		for _, a := range list {
			if err := add(a); err != nil {
				panic(fmt.Sprintf("%s: %v", EnvArm, err))
			}
		}
	}
}

func add(a Arm) error {
	if !slices.Contains(Points(), a.Point) {
		return fmt.Errorf("unknown point %q", a.Point)
	}
	if !slices.Contains([]string{"kill", "block", "error"}, a.Action) {
		return fmt.Errorf("unknown action %q", a.Action)
	}
	if a.Times == 0 {
		a.Times = 1
	}
	armed.Lock()
	defer armed.Unlock()
	armed.list = append(armed.list, &trap{Arm: a, release: make(chan struct{})})
	return nil
}

// ErrInjected is returned by a fault point that is set to "error".
var ErrInjected = errors.New("injected fault")

// Hit triggers the fault that is armed for e, if any.
func Hit(e Event) error {
	armed.Lock()
	armed.hits[e.Point]++
	var a *trap
	for _, c := range armed.list {
		if c.Point == e.Point && c.hits < c.Times && (c.TopicID == 0 || c.TopicID == e.TopicID) &&
			(c.Index == nil || *c.Index == e.Index) {
			a = c
			a.hits++
			break
		}
	}
	armed.Unlock()
	if a == nil {
		return nil
	}
	if a.Record != "" {
		if err := record(a.Record, e); err != nil {
			panic(fmt.Sprintf("record fault: %v", err))
		}
	}
	switch a.Action {
	case "kill":
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	case "block":
		<-a.release
		return nil
	default:
		return fmt.Errorf("%s: %w", e.Point, ErrInjected)
	}
}

func record(path string, e Event) error {
	b, err := json.Marshal(e)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	if _, err := f.Write(append(b, '\n')); err != nil {
		return errors.Join(err, f.Close())
	}
	return errors.Join(f.Sync(), f.Close())
}

// wallStep is the offset of Wall, in seconds.
var wallStep atomic.Int64

// patchedClock is set by test/cluster/chaos/clock.sh, which links a time.Now that adds wallStepSeconds to the wall
// clock of the whole process. The monotonic clock is unaffected, as when an administrator sets the time.
var patchedClock string

func wallStepSeconds() int64 { return wallStep.Load() }

// Wall returns the wall clock reading of now, by which records are stamped and expire. A test can offset it.
func Wall(now time.Time) time.Time {
	if patchedClock != "" {
		return now.Round(0)
	}
	return now.Round(0).Add(time.Duration(wallStepSeconds()) * time.Second)
}

// Timeout returns d, unless a test has extended it with EnvPatient.
func Timeout(d time.Duration) time.Duration {
	if os.Getenv(EnvPatient) != "" {
		return max(d, time.Minute)
	}
	return d
}

// Handler serves /debug/faults. GET lists the hits by point, POST arms one fault, and DELETE disarms all faults and
// releases blocked calls. PUT offsets the wall clock with {"wall_step_seconds": N}.
func Handler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Method {
		case http.MethodGet:
			armed.Lock()
			defer armed.Unlock()
			_ = json.NewEncoder(w).Encode(armed.hits)
		case http.MethodPost:
			var a Arm
			if err := json.NewDecoder(r.Body).Decode(&a); err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
				return
			}
			if err := add(a); err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
			}
		case http.MethodPut:
			var c struct {
				Seconds int64 `json:"wall_step_seconds"`
			}
			if err := json.NewDecoder(r.Body).Decode(&c); err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
				return
			}
			wallStep.Store(c.Seconds)
		case http.MethodDelete:
			armed.Lock()
			defer armed.Unlock()
			for _, a := range armed.list {
				close(a.release)
			}
			armed.list = nil
		default:
			http.Error(w, "GET, POST, PUT or DELETE", http.StatusMethodNotAllowed)
		}
	})
}
