package setup

import (
	"context"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
)

// listenScript accepts connections on the ports in "$@" until its input ends, so it cannot outlive the run.
const listenScript = `for port; do
  timeout 600 systemd-socket-activate --accept -l "$port" true >/dev/null 2>&1 </dev/null &
  listeners="$listeners $!"
  for _ in $(seq 100); do
    grep -qs ":$(printf %04X "$port") [0:]* 0A" /proc/net/tcp /proc/net/tcp6 && break
    sleep 0.1
  done
done
echo ` + listening + `
read -r _ || true
kill $listeners 2>/dev/null || true
wait`

const listening = "naradctl-plane-is-listening"

// probeScript prints NAME IP for each name in "$@" that resolves, and NAME IP PORT for each port that is open.
const probeScript = `for name; do (
  ip=$(timeout 10 getent ahosts "$name" | awk 'NR == 1 {print $1}')
  [ -n "$ip" ] || exit 0
  echo "$name $ip"
  for port in $ports; do
    timeout 5 bash -c 'exec 3<>"/dev/tcp/$0/$1"' "$ip" "$port" 2>/dev/null && echo "$name $ip $port" &
  done
  wait
) & done
wait`

// probe sets each host's Routes, by connecting from it to every address that any host could advertise.
func (r *run) probe(ctx context.Context) error {
	var listeners sync.WaitGroup
	done := make(chan struct{})
	defer listeners.Wait()
	defer close(done)
	if err := r.onAll(parallelHosts, func(h *host) error {
		if len(h.SparePorts()) == 0 {
			return nil
		}
		ready, ended := &signal{seen: make(chan struct{})}, make(chan error, 1)
		listeners.Go(func() {
			script := "set --" + words(h.SparePorts()...) + "\n" + listenScript
			_, err := h.stream(ctx, stepTimeout, script, until(done), ready)
			ended <- err
		})
		select {
		case <-ready.seen:
			return nil
		case err := <-ended:
			return err
		}
	}); err != nil {
		return err
	}
	var names []string
	for _, h := range r.hosts {
		names = append(names, r.input.Candidates(h.Host)...)
	}
	script := sh("ports=%s\n", plan.Controller.Port()+" "+plan.Agent.Port()) + "set --" + words(names...) + "\n"
	return r.onAll(parallelHosts, func(h *host) error {
		text, err := h.run(ctx, time.Minute, script+probeScript, nil)
		h.Routes = map[string]plan.Route{}
		for line := range strings.Lines(text) {
			if f := strings.Fields(line); len(f) >= 2 {
				h.Routes[f[0]] = plan.Route{IP: f[1], Open: append(h.Routes[f[0]].Open, f[2:]...)}
			}
		}
		return err
	})
}

// until is an empty input that ends when the channel is closed.
type until <-chan struct{}

func (u until) Read([]byte) (int, error) {
	<-u
	return 0, io.EOF
}

// signal watches the output of listenScript, and closes seen once it listens.
type signal struct {
	text output
	seen chan struct{}
	once sync.Once
}

func (s *signal) Write(p []byte) (int, error) {
	n, err := s.text.Write(p)
	if strings.Contains(s.text.String(), listening) {
		s.once.Do(func() { close(s.seen) })
	}
	return n, err
}
