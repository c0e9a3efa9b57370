package stores

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// httpService is a process that serves all partitions of a host over HTTP, and is its own driver.
type httpService struct {
	process *harness.Process
	socket  string
}

// startHTTPService runs a program that has the flags --listen and --driver.
func startHTTPService(name, dir, program string, args ...string) (*httpService, error) {
	address, socket := harness.FreeAddress(), filepath.Join(dir, "driver.sock")
	s := &httpService{socket: socket, process: &harness.Process{
		Name: name, Address: address, Binary: program, LogPath: filepath.Join(dir, "log"),
		Args: append(args, "--listen", address, "--driver", socket),
	}}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return s, err
	}
	return s, s.Start()
}

// Start starts the service again, after Stop.
func (s *httpService) Start() error {
	if err := os.Remove(s.socket); err != nil && !os.IsNotExist(err) {
		return err
	}
	if err := s.process.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return harness.Poll(ctx, s.process.Name+" starts", func() error {
		c, err := dial(ctx, s.socket)
		if err != nil {
			return fmt.Errorf("%w: %s", err, s.process.LogTail(2000))
		}
		return c.Close()
	})
}

// Stop implements Store. It uses SIGKILL, because acknowledged writes are already durable.
func (s *httpService) Stop() error { return s.process.Kill() }

// Driver implements Store.
func (s *httpService) Driver() string { return "unix:" + s.socket }

var httpClient = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 1000}}

// callHTTP returns the body of a response with status 200. Any other status is ErrRefused.
func callHTTP(ctx context.Context, method, url, text string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(text))
	if err != nil {
		return nil, err
	}
	res, err := httpClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%w: %s: %s", ErrRefused, res.Status, body)
	}
	return body, err
}
