package transfer

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/naradctl/naradctl-plane/transfer/store"
)

// countingStaging yields to clients and counts the staged bytes.
type countingStaging struct {
	served
	bytes atomic.Int64
}

func (s *countingStaging) Write(_ string, _ int64, data []byte) error {
	s.bytes.Add(int64(len(data)))
	return nil
}

func TestYieldingCopyRequestsTheNextFileHalfway(t *testing.T) {
	const size = 8 * bufferSize
	content := bytes.Repeat([]byte{1}, size)
	staging := &countingStaging{served: served{clients: true}}
	var requests atomic.Int32
	secondRequest := make(chan struct{})
	source := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == 2 {
			if staged := staging.bytes.Load(); staged < size/2 {
				t.Errorf("the second file was requested after only %d of %d bytes", staged, size)
			}
			close(secondRequest)
		}
		w.WriteHeader(http.StatusPartialContent)
		_, _ = w.Write(content[1:])
		select {
		case <-secondRequest: // the first file cannot end before this
			_, _ = w.Write(content[:1])
		case <-r.Context().Done():
		}
	}))
	defer source.Close()

	r := idleRun(&Mover{limiter: newPace(rate.Inf)})
	node := Node{HTTP: source.Client(), BaseURL: func(address string) string { return address }}
	r.m.cfg = MoverConfig{Node: node, Streams: defaultStreams, ProgressTimeout: time.Hour}
	r.link.address.Store(&source.URL)
	files := []store.File{{Name: "a", Size: size}, {Name: "b", Size: size}}
	r.files.stagedCopy = stagedCopy{staging: staging, pending: files}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if n, err := r.files.pull(ctx, false); err != nil || n != 2*size {
		t.Fatalf("pulled %d of %d bytes: %v", n, 2*size, err)
	}
}
