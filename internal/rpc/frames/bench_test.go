package frames

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// BenchmarkAgainstConnect sends identical batches of 100-byte records as frames and as uncompressed binary Connect
// calls. The transports alternate, so that load on the machine affects them equally. CPU time covers client and server.
func BenchmarkAgainstConnect(b *testing.B) {
	const callsPerTurn = 100
	names := []string{"frames", "http1", "http2"}
	for _, records := range []int{1, 16, 100, 1000} {
		b.Run(fmt.Sprintf("records=%d", records), func(b *testing.B) {
			req := &nodev1.ProduceRequest{Topic: "t"}
			for range records {
				req.Records = append(req.Records, &nodev1.ProduceRecord{Value: make([]byte, 100)})
			}
			clients := map[string]nodev1connect.DataServiceClient{}
			for _, name := range names {
				clients[name] = benchClient(b, name)
			}
			spent := map[string]time.Duration{}
			for b.Loop() {
				for _, name := range names {
					wall, cpu := time.Now(), cpuTime(b)
					for range callsPerTurn {
						if _, err := clients[name].Produce(b.Context(), req); err != nil {
							b.Fatal(err)
						}
					}
					spent[name+"-cpu"] += cpuTime(b) - cpu
					spent[name+"-wall"] += time.Since(wall)
				}
			}
			b.ReportMetric(0, "ns/op")
			for name, d := range spent {
				b.ReportMetric(float64(d.Microseconds())/float64(b.N*callsPerTurn), name+"-µs/call")
			}
		})
	}
}

// benchClient returns a client with an established TLS connection to a server of its own.
func benchClient(b *testing.B, name string) nodev1connect.DataServiceClient {
	calls := connect.NewServer()
	nodev1connect.RegisterDataServiceHandler(calls, &log{produce: count})
	mux := http.NewServeMux()
	connecthttp.Mount(mux, calls, connecthttp.WithCompressMinBytes(math.MaxInt))
	mux.Handle(Path, &Handler{
		Calls: calls, Codec: connectproto.NewBinaryCodec(), MaxBytes: limit,
		Admit: func(r *http.Request) (context.Context, error) { return r.Context(), nil },
	})
	server := httptest.NewUnstartedServer(mux)
	server.EnableHTTP2 = name == "http2"
	server.StartTLS()
	b.Cleanup(server.Close)
	transport := connect.Transport(connecthttp.NewTransport(server.Client(), server.URL, connecthttp.WithCompressors()))
	if name == "frames" {
		frames := &Transport{HTTP: server.Client(), URL: server.URL, MaxBytes: limit}
		b.Cleanup(frames.CloseIdle)
		transport = frames
	}
	client := nodev1connect.NewDataServiceClient(connect.NewClient(transport))
	if _, err := client.Produce(b.Context(), request("warm-up")); err != nil {
		b.Fatal(err)
	}
	return client
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
