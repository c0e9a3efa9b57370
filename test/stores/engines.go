package stores

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// Engines are the storage engines of the program in test/engines.
var Engines = []string{"pebble", "bbolt"}

// BuildEngines builds test/engines into dir, and returns the program's path.
func BuildEngines(dir string) (string, error) {
	program := filepath.Join(dir, "engines")
	cmd := exec.Command("go", "build", "-o", program, "github.com/naradctl/naradctl-plane/test/engines")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the engines: %w\n%s", err, out)
	}
	return program, nil
}

// Engine is one host's instance of test/engines.
type Engine struct{ *httpService }

// NewEngine starts the program with one of Engines. dir has a short name and is used by this host alone.
func NewEngine(program, engine, dir string) (*Engine, error) {
	s, err := startHTTPService(engine, dir, program, "--engine", engine)
	return &Engine{s}, err
}

// Dial implements Store.
func (e *Engine) Dial(_ context.Context, partition string) (Conn, error) {
	return Shard{Address: e.process.Address, Partition: partition}, nil
}

// Shard is a Conn to one partition of an Engine.
type Shard struct{ Address, Partition string }

func (s Shard) call(ctx context.Context, method string, query url.Values, body string) ([]byte, error) {
	return callHTTP(ctx, method, "http://"+s.Address+"/"+s.Partition+"?"+query.Encode(), body)
}

// Write implements Conn. The value of 4 KiB makes an LSM tree flush its first table within a hundred writes.
func (s Shard) Write(ctx context.Context, n int) error {
	_, err := s.call(ctx, http.MethodPut, url.Values{"key": {strconv.Itoa(n)}}, strings.Repeat("x", 4<<10))
	return err
}

// Read implements Conn.
func (s Shard) Read(ctx context.Context) ([]int, error) {
	keys, err := s.call(ctx, http.MethodGet, nil, "")
	if err != nil {
		return nil, err
	}
	return numbers(strings.Fields(string(keys)))
}

// AddBallast adds mib MiB of random values under negative numbers, which a Load does not write.
func (s Shard) AddBallast(ctx context.Context, mib int) error {
	value := make([]byte, 256<<10)
	for i := range (mib << 20) / len(value) {
		_, _ = rand.Read(value) // never fails
		key := url.Values{"key": {fmt.Sprintf("-%09d", i+1)}}
		if _, err := s.call(ctx, http.MethodPut, key, string(value)); err != nil {
			return err
		}
	}
	return nil
}

// Backup has the engine write a consistent copy of the shard to a new directory.
func (s Shard) Backup(ctx context.Context, dir string) error {
	_, err := s.call(ctx, http.MethodPost, url.Values{"backup": {dir}}, "")
	return err
}

// Close implements Conn.
func (Shard) Close() error { return nil }
