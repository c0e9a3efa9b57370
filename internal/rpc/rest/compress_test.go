package rest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// Large responses are compressed over both Connect and REST, unless they carry records.
func TestWhichAnswersAreCompressed(t *testing.T) {
	for _, tc := range []struct {
		records bool
		length  int
		want    string
	}{
		{false, 10, ""}, {false, 2 * compressFrom, "gzip"}, {true, 2 * compressFrom, ""},
	} {
		url := serveWith(t, Options{Records: tc.records})
		for _, path := range []string{planev1connect.TopicServiceCreateTopicProcedure, "/v1/topics"} {
			body := fmt.Sprintf(`{"name":%q}`, strings.Repeat("x", tc.length)) // the response echoes the name
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+path, strings.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Content-Type", "application/json")
			req.Header.Set("Accept-Encoding", "gzip")
			res, err := http.DefaultTransport.RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			if err := res.Body.Close(); err != nil || res.StatusCode != http.StatusOK {
				t.Fatalf("%s, %v", res.Status, err)
			}
			if got := res.Header.Get("Content-Encoding"); got != tc.want {
				t.Errorf("%s, records %t: an answer of about %d bytes came as %q, want %q",
					path, tc.records, tc.length, got, tc.want)
			}
		}
	}
}
