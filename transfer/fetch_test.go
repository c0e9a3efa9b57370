package transfer

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// hurryRecorder is a Staging that records its Hurry calls.
type hurryRecorder struct {
	store.Staging
	told []bool
}

func (h *hurryRecorder) Hurry(on bool) { h.told = append(h.told, on) }

func (h *hurryRecorder) Files() []store.File { return nil }

// Passes before the freeze yield to clients, and the tail copy during the freeze does not.
func TestOnlyTheTailHurries(t *testing.T) {
	h := &hurryRecorder{}
	r := idleRun(&Mover{})
	r.useStaging(h)
	for _, frozen := range []bool{false, true, false} {
		if _, err := r.files.pull(t.Context(), frozen); err != nil {
			t.Fatal(err)
		}
	}
	if want := []bool{false, true, false}; !slices.Equal(h.told, want) {
		t.Fatalf("told to hurry: %v, want %v", h.told, want)
	}
}

// served is a Staging that yields if clients is set.
type served struct {
	store.Staging
	clients bool
}

func (s *served) Yields() bool { return s.clients }

func (s *served) Hurry(bool) {}

func (s *served) File(string) (store.File, bool) { return store.File{}, false }

func (s *served) Write(string, int64, []byte) error { return nil }

// Several files are fetched concurrently, unless the copy yields to clients.
func TestYieldingCopyFetchesOneFileAtATime(t *testing.T) {
	const files = 3
	var manifest store.Manifest
	for i := range files {
		manifest.Files = append(manifest.Files, store.File{Name: fmt.Sprint(i), Size: 1})
	}
	for _, c := range []struct {
		clients bool
		limit   rate.Limit
		want    int
	}{{false, rate.Inf, files}, {true, rate.Inf, 1}, {true, 1 << 20, 1}, {false, 1 << 20, files}} {
		var mu sync.Mutex
		now, most := 0, 0
		together := make(chan struct{})
		source := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			mu.Lock()
			now++
			if most = max(most, now); now == files {
				close(together)
			}
			mu.Unlock()
			defer func() {
				mu.Lock()
				defer mu.Unlock()
				now--
			}()
			patience := time.Minute
			if c.want < files {
				patience = 100 * time.Millisecond // for a second request, which must not come
			}
			late := time.NewTimer(patience)
			defer late.Stop()
			select {
			case <-together:
			case <-late.C:
			}
			w.WriteHeader(http.StatusPartialContent)
			_, _ = w.Write([]byte{1})
		}))
		r := idleRun(&Mover{limiter: newPace(c.limit)})
		r.m.cfg = MoverConfig{
			Streams: files, ProgressTimeout: time.Minute, Node: Node{
				HTTP: http.DefaultClient, BaseURL: func(a string) string { return a },
			},
		}
		r.link.address.Store(&source.URL)
		r.files.stagedCopy = stagedCopy{staging: &served{clients: c.clients}, pending: manifest.Files}
		n, err := r.files.pull(t.Context(), false)
		source.Close()
		if err != nil || n != cluster.Bytes(files) {
			t.Fatalf("%+v: pulled %d bytes: %v", c, n, err)
		}
		if most != c.want {
			t.Errorf("%+v: %d files at once", c, most)
		}
	}
}
