// Command engines is a sharded key-value service on Pebble or bbolt, with a driver that follows docs/engines.md. Tests
// and benchmarks run the service through test/stores.
//
//	PUT  /TOPIC/INDEX?key=KEY      stores the body durably
//	GET  /TOPIC/INDEX?key=KEY      returns the value
//	GET  /TOPIC/INDEX              lists the keys, one per line
//	POST /TOPIC/INDEX?backup=DIR   writes a consistent backup to a new directory
//
// The service does not authenticate its clients, and is not meant for production.
package main

import (
	"crypto/rand"
	"errors"
	"flag"
	"io"
	"io/fs"
	"log"
	"net"
	"net/http"
	"os"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
)

const maxValueBytes = 1 << 20

func main() {
	name := flag.String("engine", "pebble", "pebble or bbolt")
	address := flag.String("listen", "127.0.0.1:8500", "address for clients")
	socket := flag.String("driver", "engine.sock", "Unix socket for the agent")
	flag.Parse()
	chosen, ok := map[string]engine{"pebble": pebbleEngine, "bbolt": bboltEngine}[*name]
	if !ok {
		log.Fatalf("unknown engine %q: use pebble or bbolt", *name)
	}
	s := &service{engine: chosen, address: *address, startID: rand.Text()}
	log.Fatal(s.serve(*socket))
}

func (s *service) serve(socket string) error {
	clients, err := net.Listen("tcp", s.address)
	if err != nil {
		return err
	}
	if err := os.Remove(socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	agent, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	failed := make(chan error, 2)
	go func() { failed <- http.Serve(clients, http.MaxBytesHandler(http.HandlerFunc(s.handle), maxValueBytes)) }()
	go func() { failed <- http.Serve(agent, driver.Handler(s)) }()
	return <-failed
}

func (s *service) handle(w http.ResponseWriter, r *http.Request) {
	switch response, err := s.execute(r); {
	case errors.Is(err, errNotServed):
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case errors.Is(err, errNotFound):
		http.Error(w, err.Error(), http.StatusNotFound)
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	default:
		_, _ = w.Write(response) // the client may have disconnected
	}
}

func (s *service) execute(r *http.Request) ([]byte, error) {
	// The body is read before taking the lock, so that a slow client cannot delay a freeze.
	value, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	sh := s.lock(strings.TrimPrefix(r.URL.Path, "/"))
	defer sh.mu.Unlock()
	switch query := r.URL.Query(); {
	case sh.db == nil, !sh.writable && r.Method != http.MethodGet:
		return nil, errNotServed
	case r.Method == http.MethodPut:
		return nil, sh.db.put([]byte(query.Get("key")), value)
	case r.Method == http.MethodPost:
		return nil, sh.db.backup(query.Get("backup"))
	case query.Has("key"):
		return sh.db.get([]byte(query.Get("key")))
	}
	keys, err := sh.db.keys()
	return []byte(strings.Join(keys, "\n")), err
}
