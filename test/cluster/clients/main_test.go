// Package clients_test runs clients against one cluster of real processes: the Go client, real gRPC, the OpenAPI
// document, the TypeScript client, and what docs/clients.md shows.
package clients_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/client"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// live is the cluster of all tests of this package: three controllers and three agents. Some tests transfer its
// leadership or list all its topics, so only those that mostly wait, and keep to their own topics, call t.Parallel.
var live struct {
	binary  string
	cluster *harness.Cluster
}

func TestMain(m *testing.M) { os.Exit(harness.Main(withCluster{m}, &live.binary, nil)) }

type withCluster struct{ *testing.M }

// Run starts the cluster around all tests.
func (m withCluster) Run() int {
	dir, err := os.MkdirTemp("", "naradctl-plane-clients-")
	if err == nil {
		defer os.RemoveAll(dir)
		live.cluster, err = harness.New(harness.Options{Dir: dir, Release: live.binary})
	}
	if err == nil {
		defer live.cluster.KillAll()
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		if err = live.cluster.Start(ctx); err == nil {
			err = live.cluster.AddAgents(ctx, 3)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	code := m.M.Run()
	if code != 0 {
		fmt.Fprint(os.Stderr, live.cluster.Logs())
	}
	return code
}

// within returns a context that times out after d or ends with the test.
func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// dial returns a client. It uses the live cluster unless o names controllers.
func dial(t *testing.T, o client.Options) *client.Client {
	t.Helper()
	if len(o.Controllers) == 0 {
		o.Controllers = live.cluster.ControllerAddresses()
	}
	c, err := client.New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// create makes a topic.
func create(t *testing.T, c *client.Client, name string, partitions uint32) {
	t.Helper()
	_, err := c.Topics().CreateTopic(t.Context(), &planev1.CreateTopicRequest{Name: name, Partitions: partitions})
	must.OK(t, err)
}

// link is a proxy that closes each connection after a fixed lifetime, as load balancers do.
type link struct {
	address     string
	connections atomic.Int64
}

func newLink(t *testing.T, target string, life time.Duration) *link {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must.OK(t, err)
	k := &link{address: ln.Addr().String()}
	var wg sync.WaitGroup
	var open sync.Map
	wg.Go(func() {
		for {
			in, err := ln.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", target)
			if err != nil {
				in.Close()
				continue
			}
			k.connections.Add(1)
			cut := sync.OnceFunc(func() { in.Close(); out.Close() })
			open.Store(in, cut)
			time.AfterFunc(life, cut)
			for _, pair := range [][2]net.Conn{{in, out}, {out, in}} {
				wg.Go(func() {
					defer cut()
					_, _ = io.Copy(pair[1], pair[0]) // it ends when either side does
				})
			}
		}
	})
	t.Cleanup(func() {
		ln.Close()
		open.Range(func(_, cut any) bool { cut.(func())(); return true })
		wg.Wait()
	})
	return k
}

// lossy is a proxy that forwards the first request for a procedure and drops its reply.
type lossy struct {
	address  string
	requests atomic.Int64 // of the procedure
}

func newLossy(t *testing.T, target, procedure string) *lossy {
	t.Helper()
	l := &lossy{}
	p := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: target})
	p.FlushInterval = -1
	p.ModifyResponse = func(r *http.Response) error {
		if strings.HasSuffix(r.Request.URL.Path, procedure) && l.requests.Add(1) == 1 {
			return io.ErrUnexpectedEOF
		}
		return nil
	}
	p.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	s := httptest.NewServer(p)
	t.Cleanup(s.Close)
	l.address = strings.TrimPrefix(s.URL, "http://")
	return l
}
