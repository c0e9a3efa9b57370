package gatekeeper

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/gate"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// peer answers the calls that it has a response for. It calls exhausted once it has been asked several times, which
// shows that its answers have decided nothing.
func peer(t *testing.T, responses map[string]proto.Message, exhausted func()) string {
	var calls atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method := r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:]
		if method == "GetAssignment" && calls.Add(1) == 3 {
			exhausted()
		}
		body, err := proto.Marshal(responses[method])
		if responses[method] == nil || err != nil {
			http.Error(w, "unavailable", http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/proto")
		_, _ = w.Write(body)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestI1Verdicts(t *testing.T) {
	read := func(a *planev1.Assignment) *planev1.GetAssignmentResponse {
		return &planev1.GetAssignmentResponse{ClusterId: "ours", Assignment: a}
	}
	const undecided = "no controller confirms"
	for name, c := range map[string]struct {
		read    *planev1.GetAssignmentResponse
		witness *planev1.KnownOwner
		// refusal is undecided if the rule for starts without the controllers applies.
		refusal string
	}{
		"owner":       {read: read(&planev1.Assignment{Owner: "a", Epoch: 5})},
		"moving":      {read: read(&planev1.Assignment{Owner: "a", Target: "b", Epoch: 6})},
		"replaced":    {read: read(&planev1.Assignment{Owner: "b", Epoch: 6}), refusal: "node b has become"},
		"restored":    {read: read(&planev1.Assignment{Owner: "a", Epoch: 6, Fresh: 9}), refusal: "being replaced"},
		"deleted":     {read: read(nil), refusal: "was deleted"},
		"witness":     {witness: &planev1.KnownOwner{NodeId: "b", Epoch: 6}, refusal: "node b has become"},
		"old witness": {witness: &planev1.KnownOwner{NodeId: "b", Epoch: 4}, refusal: undecided},
		"no quorum":   {refusal: undecided},
		"rolled back": {read: read(&planev1.Assignment{Owner: "a", Epoch: 2}), refusal: undecided},
		"unconfirmed": {read: read(&planev1.Assignment{Owner: "a", Epoch: 9, Unconfirmed: true}), refusal: undecided},
		"not in the backup": {
			read: &planev1.GetAssignmentResponse{ClusterId: "ours", UnknownTopic: true}, refusal: undecided,
		},
		"other cluster": {read: &planev1.GetAssignmentResponse{ClusterId: "theirs"}, refusal: undecided},
	} {
		for _, offline := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/offline=", offline), func(t *testing.T) {
				t.Parallel()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				responses, exhausted := map[string]proto.Message{}, func() {}
				if c.read != nil {
					responses["GetAssignment"] = c.read
				}
				if c.witness != nil {
					responses["GetKnownOwners"] = &planev1.GetKnownOwnersResponse{
						Owners: []*planev1.KnownOwner{c.witness},
					}
				}
				want := c.refusal
				if want == undecided {
					exhausted = cancel
				}
				if want == undecided && offline {
					want = ""
				}
				err := Ask(ctx, gate.Question{
					Node: "a", Epoch: 5, Cluster: "ours", OfflineStart: offline,
					Controllers: []string{peer(t, responses, exhausted)},
				})
				if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want %q", err, want)
				}
			})
		}
	}
}
