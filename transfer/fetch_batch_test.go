package transfer

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// nodeCalling returns a node whose every request to a peer is served by handler.
func nodeCalling(t *testing.T, handler http.HandlerFunc) Node {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return Node{
		ID: "a", HTTP: server.Client(), BaseURL: func(string) string { return server.URL }, Runtime: Goroutines(),
	}
}

// A running service may delete a listed file, and the next round notices. No round follows the one in the freeze.
func TestBatchWithAMissingFileFailsOnlyDuringTheFreeze(t *testing.T) {
	body, err := proto.Marshal(&nodev1.ReadFilesResponse{Contents: [][]byte{nil}})
	must.OK(t, err)
	node := nodeCalling(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/proto")
		_, _ = w.Write(body)
	})
	for frozen, want := range map[bool]error{false: nil, true: errGone} {
		r := idleRun(&Mover{limiter: newPace(rate.Inf)})
		r.m.cfg = MoverConfig{Streams: 1, ProgressTimeout: time.Minute, Node: node}
		r.link.address.Store(new("source"))
		r.files.stagedCopy = stagedCopy{staging: &served{}}
		err := r.files.newRound(frozen).stageBatch(t.Context(), []job{{file: &store.File{Name: "table", Size: 1}}})
		if !errors.Is(err, want) {
			t.Errorf("frozen %t: got %v, want %v", frozen, err, want)
		}
	}
}
