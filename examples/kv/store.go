package main

import (
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"sync"
)

const maxValueBytes = 1 << 20

// Store holds the shards of one node. It never asks which node owns a partition: it serves what the agent has opened.
type Store struct {
	address string   // where clients connect
	startID string   // differs in each process
	shards  sync.Map // from a partition's name, such as "users/3", to its *shard
}

// NewStore returns a store in which every partition is closed.
func NewStore(address string) *Store { return &Store{address: address, startID: rand.Text()} }

// shard returns the shard of a partition, and adds a closed one if there is none.
func (s *Store) shard(partition string) *shard {
	found, _ := s.shards.LoadOrStore(partition, &shard{})
	return found.(*shard)
}

// API serves GET and PUT at /TOPIC/INDEX?key=KEY.
func (s *Store) API() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{partition...}", s.handle)
	mux.HandleFunc("PUT /{partition...}", s.handle)
	return http.MaxBytesHandler(mux, maxValueBytes)
}

func (s *Store) handle(w http.ResponseWriter, r *http.Request) {
	switch value, err := s.execute(r); {
	case errors.Is(err, errNotServed):
		// Nothing was written, so the client can retry at the partition's current owner.
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case errors.Is(err, errNotFound):
		http.Error(w, err.Error(), http.StatusNotFound)
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
	default:
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Write(value)
	}
}

func (s *Store) execute(r *http.Request) ([]byte, error) {
	found, ok := s.shards.Load(r.PathValue("partition"))
	if !ok {
		return nil, errNotServed
	}
	shard, key := found.(*shard), r.URL.Query().Get("key")
	if r.Method != http.MethodPut {
		return shard.get(key)
	}
	value, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	return nil, shard.put(key, value)
}
