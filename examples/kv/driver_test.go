package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/driver/drivertest"
)

// TestDriver runs the conformance suite for drivers.
func TestDriver(t *testing.T) {
	var store atomic.Pointer[Store]
	var handler atomic.Value
	// restart imitates a crash, which closes the files and loses the memory.
	restart := func(context.Context) error {
		if old := store.Swap(NewStore(":8500")); old != nil {
			old.shards.Range(func(_, s any) bool { return s.(*shard).close() == nil })
		}
		handler.Store(driver.Handler(store.Load()))
		return nil
	}
	restart(t.Context())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.Load().(http.Handler).ServeHTTP(w, r)
	}))
	defer server.Close()
	agent, err := driver.Dial(server.Listener.Addr().String(), 0)
	if err != nil {
		t.Fatal(err)
	}
	defer agent.Shutdown()

	_, err = drivertest.Run(t.Context(), drivertest.Subject{
		Driver: agent, Dir: t.TempDir(), Restart: restart,
		Write: func(_ context.Context, p driver.Partition, key string) error {
			return store.Load().shard(p.Name).put(key, nil)
		},
		Read: func(_ context.Context, p driver.Partition, key string) error {
			_, err := store.Load().shard(p.Name).get(key)
			return err
		},
	}, func(r drivertest.Result) {
		if r.Problem != "" {
			t.Errorf("%s: %s", r.Check, r.Problem)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}
