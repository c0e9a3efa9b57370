package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// service is a topic with one Redis server, run by an exec store whose commands can be made to fail or hang.
const (
	service          = "cache"
	servicePartition = service + "/0"
)

// serviceCommands is the exec store. FAULTS is a directory in which the files start.fail, stop.hang and so on inject
// faults. A hanging stop has already stopped the server, so clients notice it.
const serviceCommands = `version: redis-server --version
start: |
  while [ -e FAULTS/start.hang ]; do sleep 0.2; done
  if [ -e FAULTS/start.fail ]; then echo "injected start failure"; exit 1; fi
  CLI ping || redis-server --port 0 --unixsocket SOCKET --daemonize yes --save "" \
    --appendonly yes --appendfsync always --dir "{directory}"
  for i in $(seq 100); do CLI ping && exit; sleep 0.1; done; exit 1
stop: |
  if [ -e FAULTS/stop.fail ]; then echo "injected stop failure"; exit 1; fi
  ! CLI config get dir | grep -qxF "{directory}" || CLI shutdown
  while [ -e FAULTS/stop.hang ]; do sleep 0.2; done
check: |
  while [ -e FAULTS/check.hang ]; do sleep 0.2; done
  if [ -e FAULTS/check.fail ]; then echo "injected check failure"; exit 1; fi
files: {sealed: ["*.base.rdb"], appended: ["*.incr.aof"], omitted: ["temp-*"]}
`

func (r *run) servicePath(name string) string { return filepath.Join(r.Dir, "services", name) }

// addAgent starts a new agent, with the exec store if the run has outages.
func (r *run) addAgent(ctx context.Context, name string) (*harness.Process, error) {
	if !r.Outages {
		return r.cluster.AddAgent(ctx, name)
	}
	commands, socket, file := serviceCommands, r.servicePath(name+".sock"), r.servicePath(name+".yaml")
	if !r.NoServiceProbe {
		commands += "health: CLI ping\n"
	}
	commands = strings.NewReplacer("CLI", "redis-cli -e -s "+socket, "SOCKET", socket, "FAULTS", r.servicePath("")).
		Replace(commands)
	err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(commands), 0o600))
	if err != nil {
		return nil, err
	}
	return r.cluster.AddAgent(ctx, name, "--stores", "redis=exec:"+file, "--stores-dir", r.servicePath(name))
}

// redisCall sends one command to the server on a socket, if there is one.
func redisCall(ctx context.Context, socket, command string, args ...any) (any, error) {
	conn, err := redis.DialContext(ctx, "unix", socket, redis.DialReadTimeout(time.Minute))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return redis.DoContext(conn, ctx, command, args...)
}

// serviceProber increments a counter on one agent's host. A value that is returned twice reveals a lost write or two
// servers.
func (r *run) serviceProber(agent string) probeFunc {
	return func(ctx context.Context, _ string) bool {
		if n, err := redisCall(ctx, r.servicePath(agent+".sock"), "incr", "probe"); err == nil {
			r.prober.succeeded(servicePartition)
			if first, seen := r.increments.LoadOrStore(n, agent); seen {
				r.violate("%s acknowledged increment %d on %s and again on %s", servicePartition, n, first, agent)
			}
		}
		return false
	}
}

// hangService makes the server stop answering while its process keeps running.
func (r *run) hangService(ctx context.Context, s Step) error {
	d, _, err := r.ownerOf(ctx, service)
	if err != nil {
		return err
	}
	if _, err := redisCall(ctx, r.servicePath(d.Name+".sock"), "client", "pause", s.For.Milliseconds()); err != nil {
		return err
	}
	r.hold(ctx, s, "of "+servicePartition)
	return nil
}

// breakCommand makes one of the store's commands fail or hang on all hosts, and moves the partition.
func breakCommand(how string) func(*run, context.Context, Step) error {
	return func(r *run, ctx context.Context, s Step) error {
		owner, _, err := r.ownerOf(ctx, service)
		if err != nil {
			return err
		}
		to := r.pick(s.Target, func(d *daemon) bool { return isStaying(d) && d != owner })
		if to == nil {
			return errors.New("no destination is running")
		}
		command := []string{"start", "stop", "check"}[s.Choice%3]
		if command == "start" {
			r.startBroken.Store(true)
		}
		trigger := r.servicePath(command + "." + how)
		if err := os.WriteFile(trigger, nil, 0o600); err != nil {
			return err
		}
		defer r.retryService(ctx)
		defer os.Remove(trigger)
		move := &planev1.StartMoveRequest{Topic: service, To: to.Name}
		if _, err := call(ctx, r, harness.Clients.StartMove, move); err != nil {
			return err
		}
		r.hold(ctx, s, command+" of "+servicePartition)
		return nil
	}
}

// retryService resumes a move that was halted after failures, as status advises.
func (r *run) retryService(ctx context.Context) {
	status, _ := call(ctx, r, harness.Clients.GetClusterStatus, &planev1.GetClusterStatusRequest{})
	for _, f := range status.GetFindings() {
		if strings.Contains(f.GetText()+f.GetNextCommand(), "move retry "+servicePartition) {
			// Ignore errors: settle calls this function again.
			_, _ = call(ctx, r, harness.Clients.RetryMove, &planev1.RetryMoveRequest{Topic: service})
			return
		}
	}
}

// stopServices shuts the servers down, because they outlive their agents.
func (r *run) stopServices() {
	sockets, _ := filepath.Glob(r.servicePath("*.sock"))
	for _, socket := range sockets {
		_, _ = redisCall(context.Background(), socket, "shutdown", "nosave") // a server that exits does not reply
	}
}
