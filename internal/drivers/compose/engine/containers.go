package engine

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// maxOutput limits what is captured of a log, a command's output or an error.
const maxOutput = 64 << 10

// Summary is a container as a listing shows it.
type Summary struct {
	ID    string
	Names []string
	// Image is the reference with which it was created.
	Image string
	// Created is a Unix time.
	Created int64
	State   string
	Labels  map[string]string
	Mounts  []Mount
	Ports   []Port

	NetworkSettings Attachments
}

// Name returns the container's own name. Docker also lists the aliases of links, which contain a slash.
func (s Summary) Name() string {
	for _, name := range s.Names {
		if name = strings.TrimPrefix(name, "/"); !strings.Contains(name, "/") {
			return name
		}
	}
	return s.ID
}

// Active reports whether the container has processes, or is about to get them again.
func (s Summary) Active() bool {
	return s.State == "running" || s.State == "restarting" || s.State == "paused" || s.State == "stopping"
}

// Mount is a volume or a bind mount of a container.
type Mount struct {
	// Type is "bind", "volume" or another kind that stores nothing. Name is set for a volume.
	Type, Name          string
	Source, Destination string
	RW                  bool
}

// Port is a port of a container. PublicPort is zero unless it is published, and an empty IP means all addresses.
type Port struct {
	IP         string
	PublicPort uint16
	// Type is "tcp" or "udp".
	Type string
}

// Protocol returns the canonical name of a port's protocol. Compose 2.26 leaves out the default in its long syntax,
// and Docker reports the protocol as it was given.
func Protocol(name string) string { return cmp.Or(strings.ToLower(name), "tcp") }

// PortBindings is keyed by the port inside the container and its canonical protocol, such as "80/tcp".
type PortBindings map[string][]Binding

// UnmarshalJSON implements json.Unmarshaler.
func (p *PortBindings) UnmarshalJSON(text []byte) error {
	var reported map[string][]Binding
	if err := json.Unmarshal(text, &reported); err != nil {
		return err
	}
	*p = PortBindings{}
	for key, bindings := range reported {
		port, protocol, _ := strings.Cut(key, "/")
		key = port + "/" + Protocol(protocol)
		(*p)[key] = append((*p)[key], bindings...)
	}
	return nil
}

// Container is the result of an inspection.
type Container struct {
	// Image is the ID of its image.
	Image        string
	RestartCount int
	State        State
	Config       Config
	HostConfig   struct {
		NetworkMode   string
		RestartPolicy struct{ Name string }
		PortBindings  PortBindings
		// NanoCpus is the limit on CPUs, in billionths.
		NanoCpus int64
	}
	Mounts          []Mount
	NetworkSettings Attachments
}

// Binding is where a port is published. An empty HostIP means all addresses.
type Binding struct{ HostIP, HostPort string }

// State is the state of a container. Running is also set while Docker waits to restart it.
type State struct {
	Running, Restarting, Paused bool
	Pid, ExitCode               int
	StartedAt, FinishedAt       time.Time
	// Health.Status is "starting", "healthy" or "unhealthy" if the container has a health check.
	Health struct{ Status string }
}

// Config is the part of a container's configuration that is independent of its host.
type Config struct {
	Env, Cmd, Entrypoint []string
	User                 string
	// StopTimeout is in seconds. It is zero if it is not set, and negative if there is no limit.
	StopTimeout int
	Healthcheck Healthcheck
}

// Healthcheck is a container's health check. Zero values select the engine's defaults.
type Healthcheck struct {
	Test                           []string
	Interval, Timeout, StartPeriod time.Duration
	Retries                        int
}

// Command returns the arguments of the check, or nil if there is none.
func (h Healthcheck) Command() []string {
	switch {
	case len(h.Test) < 2:
		return nil
	case h.Test[0] == "CMD":
		return h.Test[1:]
	case h.Test[0] == "CMD-SHELL":
		return []string{"/bin/sh", "-c", strings.Join(h.Test[1:], " ")}
	}
	return nil
}

// Containers lists all containers, including stopped ones.
func (c *Client) Containers(ctx context.Context) ([]Summary, error) {
	return call[[]Summary](ctx, c, http.MethodGet, "/containers/json", url.Values{"all": {"1"}}, nil)
}

// Inspect describes a container.
func (c *Client) Inspect(ctx context.Context, id string) (Container, error) {
	return get[Container](ctx, c, "/containers/"+id+"/json")
}

// Stop sends the container's stop signal, and waits for the exit. The engine kills the container after the grace
// period.
func (c *Client) Stop(ctx context.Context, id string, grace time.Duration) error {
	return c.do(ctx, http.MethodPost, "/containers/"+id+"/stop", url.Values{"t": {strconv.Itoa(int(grace.Seconds()))}})
}

// Unpause lets a paused container receive signals.
func (c *Client) Unpause(ctx context.Context, id string) error {
	return c.do(ctx, http.MethodPost, "/containers/"+id+"/unpause", nil)
}

// Remove removes a stopped container if it exists, and keeps all of its volumes.
func (c *Client) Remove(ctx context.Context, id string) error {
	if err := c.do(ctx, http.MethodDelete, "/containers/"+id, nil); !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}

// maxFile limits what ReadFile returns.
const maxFile = 16 << 20

// ReadFile returns the content of a file in a container.
func (c *Client) ReadFile(ctx context.Context, id, path string) (string, error) {
	stream, err := c.open(ctx, http.MethodGet, "/containers/"+id+"/archive", url.Values{"path": {path}}, nil)
	if err != nil {
		return "", err
	}
	defer stream.Close()
	archive := tar.NewReader(stream)
	if _, err := archive.Next(); err != nil {
		return "", err
	}
	content, err := io.ReadAll(io.LimitReader(archive, maxFile))
	return string(content), err
}

// Log returns the last lines of a container's output.
func (c *Client) Log(ctx context.Context, id string, lines int) (string, error) {
	query := url.Values{"stdout": {"1"}, "stderr": {"1"}, "tail": {strconv.Itoa(lines)}}
	stream, err := c.open(ctx, http.MethodGet, "/containers/"+id+"/logs", query, nil)
	if err != nil {
		return "", err
	}
	return readOutput(stream)
}

// Exec runs a command in a container, as the engine runs its health check.
func (c *Client) Exec(ctx context.Context, id string, command []string) (exitCode int, output string, err error) {
	created, err := call[struct{ ID string }](ctx, c, http.MethodPost, "/containers/"+id+"/exec", nil,
		map[string]any{"Cmd": command, "AttachStdout": true, "AttachStderr": true})
	if err != nil {
		return 0, "", err
	}
	stream, err := c.open(ctx, http.MethodPost, "/exec/"+created.ID+"/start", nil, map[string]any{"Detach": false})
	if err == nil {
		output, err = readOutput(stream)
	}
	if err != nil {
		return 0, "", err
	}
	for { // the output may end a moment before the engine records the exit
		result, err := get[struct {
			Running  bool
			ExitCode *int
		}](ctx, c, "/exec/"+created.ID+"/json")
		if err != nil {
			return 0, "", err
		}
		if !result.Running && result.ExitCode != nil {
			return *result.ExitCode, output, nil
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// readOutput drains and closes a stream, and returns the text in the first maxOutput bytes.
func readOutput(stream io.ReadCloser) (string, error) {
	defer stream.Close()
	head, err := io.ReadAll(io.LimitReader(stream, maxOutput))
	if err == nil {
		_, err = io.Copy(io.Discard, stream)
	}
	return demultiplex(head), err
}

// demultiplex removes the frame headers that separate standard output from standard error. The output of a container
// with a terminal has none.
func demultiplex(stream []byte) string {
	const header = 8 // the stream's number, three zeros and the length
	var text strings.Builder
	for len(stream) >= header && stream[0] <= 2 && string(stream[1:4]) == "\x00\x00\x00" {
		end := header + int(min(binary.BigEndian.Uint32(stream[4:]), uint32(len(stream)-header)))
		text.Write(stream[header:end])
		stream = stream[end:]
	}
	text.Write(stream)
	return text.String()
}
