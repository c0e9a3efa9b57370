// Package engine is a client for the part of the Docker Engine API that moves need. Podman serves the same API. The
// package knows nothing about Compose projects, and never retries.
package engine

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
)

// ErrNotFound is wrapped by the error for a container, image, volume or network that does not exist.
var ErrNotFound = errors.New("not found")

// defaultSockets are tried in order if none is configured.
var defaultSockets = []string{"/run/docker.sock", "/run/podman/podman.sock"}

// Client talks to one engine. It is safe for concurrent use.
type Client struct {
	configured string
	http       http.Client
	server     atomic.Pointer[server]
}

// server holds the API version and the kind of the engine.
type server struct {
	version string
	podman  bool
}

// New returns a client for a Unix socket. If socket is empty, it uses DOCKER_HOST, or else the first default socket
// that exists at the time of each call.
func New(socket string) *Client {
	if fromEnv, ok := strings.CutPrefix(os.Getenv("DOCKER_HOST"), "unix://"); ok {
		socket = cmp.Or(socket, fromEnv)
	}
	c := &Client{configured: socket}
	// An idle connection would keep Podman's service from exiting.
	c.http.Transport = &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", c.Socket())
		},
	}
	return c
}

// Socket returns the path that the next call connects to.
func (c *Client) Socket() string {
	if c.configured != "" {
		return c.configured
	}
	for _, path := range defaultSockets {
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return defaultSockets[0]
}

// Program returns the name of the engine's command-line client, for advice. It is "docker" before the first answer.
func (c *Client) Program() string {
	if s := c.server.Load(); s != nil && s.podman {
		return "podman"
	}
	return "docker"
}

// identify returns the engine's kind and API version, and caches both. Requests use that version instead of a fixed
// version, because engines drop old versions, and the fields in use have never changed.
func (c *Client) identify(ctx context.Context) (*server, error) {
	if s := c.server.Load(); s != nil {
		return s, nil
	}
	res, err := c.send(ctx, http.MethodGet, "/_ping", nil)
	if err != nil {
		return nil, err
	}
	s := &server{res.Header.Get("Api-Version"), res.Header.Get("Libpod-Api-Version") != ""}
	c.server.Store(s)
	return s, res.Body.Close()
}

// send returns a successful response, whose body the caller must close.
func (c *Client) send(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://engine"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := c.http.Do(req)
	if err != nil {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("the container engine did not answer in time: %w", ctx.Err())
		}
		c.server.Store(nil) // it may return as another version
		return nil, fmt.Errorf("the container engine does not answer (%w): start Docker, or for Podman run "+
			`"systemctl enable --now podman.socket"`, errors.Unwrap(err))
	}
	if res.StatusCode < http.StatusBadRequest {
		return res, nil
	}
	defer res.Body.Close()
	var refusal struct{ Message string }
	_ = json.NewDecoder(io.LimitReader(res.Body, maxOutput)).Decode(&refusal) // the status stands in for a message
	if res.StatusCode == http.StatusNotFound {
		return nil, fmt.Errorf("%w: %s", ErrNotFound, refusal.Message)
	}
	return nil, errors.New(cmp.Or(refusal.Message, res.Status))
}

// open calls a versioned route, with a JSON body unless in is nil. The caller must close the result.
func (c *Client) open(ctx context.Context, method, path string, query url.Values, in any) (io.ReadCloser, error) {
	s, err := c.identify(ctx)
	var body []byte
	if err == nil && in != nil {
		body, err = json.Marshal(in)
	}
	if err != nil {
		return nil, err
	}
	target := url.URL{Path: "/v" + s.version + path, RawQuery: query.Encode()}
	res, err := c.send(ctx, method, target.RequestURI(), body)
	if err != nil {
		return nil, err
	}
	return res.Body, nil
}

// do calls a route whose answer has no content.
func (c *Client) do(ctx context.Context, method, path string, query url.Values) error {
	body, err := c.open(ctx, method, path, query, nil)
	if err != nil {
		return err
	}
	return body.Close()
}

// call calls a route and decodes its answer.
func call[T any](ctx context.Context, c *Client, method, path string, query url.Values, in any) (out T, _ error) {
	body, err := c.open(ctx, method, path, query, in)
	if err != nil {
		return out, err
	}
	defer body.Close()
	if err := json.NewDecoder(body).Decode(&out); err != nil {
		return out, fmt.Errorf("read the container engine's answer to %s: %w", path, err)
	}
	return out, nil
}

func get[T any](ctx context.Context, c *Client, path string) (T, error) {
	return call[T](ctx, c, http.MethodGet, path, nil, nil)
}
