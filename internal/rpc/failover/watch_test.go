package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// script describes a stream that delivers messages and then fails with end, or hangs if end is nil.
type script struct {
	messages []*planev1.WatchRoutesResponse
	end      error
}

// follow runs a watch over scripted streams, and records the requested revisions and the delivered events.
type follow struct {
	*Watch[*planev1.Change]
	mu    sync.Mutex
	opens []string
	folds []string
}

func newWatch(open func(context.Context, *connect.Client, uint64) (Stream, error)) *Watch[*planev1.Change] {
	return &Watch[*planev1.Change]{
		Pool: NewPool([]string{"a:1"}), Conns: NewConns(http.DefaultTransport, false), Open: open,
		Idle:    10 * time.Second,
		Convert: func(c []*planev1.Change) ([]*planev1.Change, error) { return c, nil }, Failed: func(error) {},
	}
}

func start(t *testing.T, streams ...script) *follow {
	f := &follow{}
	f.Watch = newWatch(func(ctx context.Context, _ *connect.Client, after uint64) (Stream, error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.opens = append(f.opens, fmt.Sprint(after))
		var s script
		if len(streams) > 0 {
			s, streams = streams[0], streams[1:]
		}
		return func() (Message, error) {
			if len(s.messages) > 0 {
				m := s.messages[0]
				s.messages = s.messages[1:]
				return m, nil
			}
			if s.end == nil {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return nil, s.end
		}, nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		done <- f.Run(ctx, func(e Event[*planev1.Change]) bool {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.folds = append(f.folds, fmt.Sprintf("%v@%d:%d", e.Reset, e.Revision, len(e.Changes)))
			return true
		})
	}()
	t.Cleanup(func() { cancel(); <-done })
	return f
}

// after waits for d and checks what was recorded.
func (f *follow) after(t *testing.T, d time.Duration, opens, folds string) {
	t.Helper()
	backoff.Sleep(t.Context(), d) // uses the fake clock
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if got := strings.Join(f.opens, " "); got != opens {
		t.Errorf("streams opened after revisions %q, want %q", got, opens)
	}
	if got := strings.Join(f.folds, " "); got != folds {
		t.Errorf("folded %q, want %q", got, folds)
	}
}

func one() []*planev1.Change {
	return []*planev1.Change{{Change: &planev1.Change_NodeRemoved{NodeRemoved: "x"}}}
}

func part(rev uint64, first, last bool) *planev1.WatchRoutesResponse {
	return &planev1.WatchRoutesResponse{Revision: rev, Event: &planev1.WatchRoutesResponse_Snapshot{
		Snapshot: &planev1.Snapshot{First: first, Last: last, Changes: one()}}}
}

func delta(rev uint64) *planev1.WatchRoutesResponse {
	return &planev1.WatchRoutesResponse{
		Revision: rev, Event: &planev1.WatchRoutesResponse_Delta{Delta: &planev1.Delta{Changes: one()}},
	}
}

func refusal(t *testing.T, r planev1.ErrorReason) error {
	t.Helper()
	d, err := connectproto.NewErrorDetail(&planev1.ErrorDetail{Reason: r})
	if err != nil {
		t.Fatal(err)
	}
	return connect.NewError(connect.CodeOutOfRange, "refused").WithDetail(d)
}

type messages = []*planev1.WatchRoutesResponse

func TestWatchResumesByRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t,
			script{messages{part(5, true, false), part(5, false, true), delta(6), {Revision: 9}}, io.EOF},
			script{messages{delta(9), delta(12)}, errors.New("reset")})
		f.after(t, time.Second, "0 9 12", "true@5:2 false@6:1 false@9:0 false@12:1")
	})
}

func TestWatchThatFellBehindStartsFromASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t,
			script{messages{part(5, true, true)}, refusal(t, planev1.ErrorReason_ERROR_REASON_REVISION_COMPACTED)},
			script{messages{part(50, true, true)}, nil})
		f.after(t, time.Second, "0 0", "true@5:1 true@50:1")
	})
}

// An incomplete snapshot is never delivered, because the missing records would look deleted.
func TestHalfASnapshotIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t,
			script{messages{part(5, true, false)}, io.ErrUnexpectedEOF},
			script{messages{part(5, false, true)}, nil},
			script{messages{part(5, true, false), delta(6)}, nil},
			script{messages{part(7, true, true)}, nil})
		f.after(t, 2*time.Second, "0 0 0 0", "true@7:1")
	})
}

// A silent stream is reopened after the idle time, or sooner if the caller suspects it.
func TestSilentWatchIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := start(t, script{messages{part(5, true, true)}, nil})
		f.after(t, 9*time.Second, "0", "true@5:1")
		f.after(t, 2*time.Second, "0 5", "true@5:1")
		f.Suspect(2 * time.Second)
		f.after(t, time.Second, "0 5", "true@5:1")
		f.after(t, 2*time.Second, "0 5", "true@5:1")
		f.Suspect(2 * time.Second)
		f.after(t, time.Second, "0 5 5", "true@5:1")
	})
}

// FuzzWatch: in whatever order messages come, revisions go forward only, and a snapshot comes as a whole.
func FuzzWatch(f *testing.F) {
	f.Add([]byte{1, 5, 3, 5, 0, 6, 8, 7})
	f.Add([]byte{3, 5, 2, 5})
	f.Fuzz(func(t *testing.T, text []byte) {
		w := newWatch(nil)
		parts := 0
		for ; len(text) >= 2; text = text[2:] {
			kind, rev := text[0]%5, uint64(text[1])
			m := part(rev, kind&1 != 0, kind&2 != 0)
			switch kind {
			case 0:
				m = delta(rev)
			case 4:
				m = &planev1.WatchRoutesResponse{Revision: rev}
			case 1, 3:
				parts = 0
			}
			parts++
			e, err := w.fold(m)
			switch {
			case err != nil:
				w.partial, w.Revision = nil, 0
			case e == nil:
			case e.Reset && len(e.Changes) != parts, !e.Reset && e.Revision <= w.Revision:
				t.Fatalf("after revision %d: %+v of %d parts", w.Revision, e, parts)
			default:
				w.Revision = e.Revision
			}
		}
	})
}

func TestWatchEndsOnRevocation(t *testing.T) {
	detail, err := connectproto.NewErrorDetail(&planev1.ErrorDetail{Reason: planev1.ErrorReason_ERROR_REASON_FORBIDDEN})
	if err != nil {
		t.Fatal(err)
	}
	revoked := connect.NewError(connect.CodePermissionDenied, "revoked").WithDetail(detail)
	var streamErr error
	w := newWatch(func(context.Context, *connect.Client, uint64) (Stream, error) {
		return func() (Message, error) { return part(1, true, true), streamErr }, nil
	})
	w.EndOnRevocation = true
	w.Failed = func(err error) { t.Fatalf("the watch retries after: %v", err) }
	err = w.Run(t.Context(), func(Event[*planev1.Change]) bool {
		streamErr = revoked
		return true
	})
	if !errors.Is(err, revoked) {
		t.Errorf("the watch ended with %v", err)
	}
}
