package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"github.com/naradctl/naradctl-plane/test/bench/workload"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const (
	// valueBytes is about the size of a command that agents propose.
	valueBytes = 100
	keys       = 256
	watchedKey = "bench/watched"
	// streamsPerConnection matches the benchmark's own watch client.
	streamsPerConnection = 200
)

func dial(endpoints ...string) *clientv3.Client {
	return must.Get(clientv3.New(clientv3.Config{
		Endpoints: endpoints, DialTimeout: 30 * time.Second, Logger: zap.NewNop(),
	}))
}

// leader waits for a leader and returns its endpoint.
func leader(ctx context.Context, endpoints []string) string {
	c := dial(endpoints...)
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var last error
	for ctx.Err() == nil {
		for _, e := range endpoints {
			attempt, cancel := context.WithTimeout(ctx, time.Second)
			st, err := c.Status(attempt, e)
			cancel()
			if err == nil && st.Leader != 0 && st.Leader == st.Header.MemberId {
				return e
			}
			last = err
		}
		time.Sleep(50 * time.Millisecond)
	}
	must.Do(fmt.Errorf("no leader: %w", errors.Join(ctx.Err(), last)))
	return ""
}

func value() string {
	b := make([]byte, valueBytes)
	for i := range b {
		b[i] = byte('a' + rand.IntN(26))
	}
	return string(b)
}

// put sends puts to the leader with one connection per client, as the benchmark does for the product.
func put(ctx context.Context, endpoints []string, clients int, d time.Duration) {
	e, v := leader(ctx, endpoints), value()
	cs := make([]*clientv3.Client, clients)
	for i := range cs {
		cs[i] = dial(e)
		defer cs[i].Close()
		must.Get(cs[i].Put(ctx, "bench/first", v))
	}
	r := must.Get(workload.Hammer(ctx, clients, d, func(ctx context.Context, i int) error {
		_, err := cs[i].Put(ctx, fmt.Sprintf("bench/%08d", rand.IntN(keys)), v)
		return err
	}))
	must.Do(json.NewEncoder(os.Stdout).Encode(r))
}

// watch opens one stream per watcher. Each needs distinct context metadata, or the etcd client would share a stream.
func watch(ctx context.Context, endpoints []string, n int) error {
	all := workload.NewStreams(n)
	failed := make(chan error, n+1)
	var c *clientv3.Client
	for i := range n {
		if i%streamsPerConnection == 0 {
			c = dial(endpoints[i/streamsPerConnection%len(endpoints)])
		}
		own := metadata.AppendToOutgoingContext(ctx, "stream", fmt.Sprint(i))
		events := c.Watch(own, watchedKey, clientv3.WithCreatedNotify())
		go func() {
			for r := range events {
				if err := r.Err(); err != nil {
					failed <- err
					return
				}
				if r.Created {
					all.Opened()
				}
				for _, ev := range r.Events {
					all.Arrived(uint64(ev.Kv.ModRevision))
				}
			}
		}()
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		failed <- nil
	}()
	return <-failed
}

// trigger puts the watched key for each line of its input, and prints the revision.
func trigger(ctx context.Context, endpoints []string) {
	c := dial(leader(ctx, endpoints))
	defer c.Close()
	v := value()
	in := bufio.NewScanner(os.Stdin)
	for in.Scan() {
		fmt.Println(must.Get(c.Put(ctx, watchedKey, v)).Header.Revision)
	}
	must.Do(in.Err())
}
