package api

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
)

const eventsWatch, routesWatch = "/v1/cluster/events/watch", "/v1/cluster/routes/watch"

// plain sends a request such as "GET /path" to controller i, checks the status, and returns the open body.
func (l *lab) plain(i int, request, contentType, body string, status int) *bufio.Reader {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.ctx, time.Minute)
	l.t.Cleanup(cancel)
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(ctx, method, "http://"+l.addr[i-1]+path, strings.NewReader(body))
	must(l.t, err)
	req.Header.Set("Content-Type", contentType)
	res, err := l.http.Do(req)
	must(l.t, err)
	l.t.Cleanup(func() { res.Body.Close() })
	if res.StatusCode != status {
		l.t.Fatalf("%s %q: %s, want %d", request, body, res.Status, status)
	}
	return bufio.NewReader(res.Body)
}

// linesUntil returns the lines of JSON up to and including the first that contains want.
func (l *lab) linesUntil(body *bufio.Reader, want string) (seen string) {
	l.t.Helper()
	for !strings.Contains(seen, want) {
		line, err := body.ReadString('\n')
		if seen += line; err != nil || !json.Valid([]byte(line)) {
			l.t.Fatalf("no line of JSON has %s: %v\n%s", want, err, seen)
		}
	}
	return seen
}

func TestRESTWatchesOutliveALeaderAndResume(t *testing.T) {
	l := newLab(t, 3, fsm.Options{}, nil)
	l.join(1, "a")
	l.topic(1, "earlier", 1)
	routes, events := l.plain(2, "GET "+routesWatch, "", "", 200), l.plain(2, "GET "+eventsWatch, "", "", 200)
	l.linesUntil(routes, "earlier")
	l.linesUntil(routes, `"progress":{}`)
	l.linesUntil(events, "earlier")
	var next struct{ ID string }
	must(t, json.Unmarshal([]byte(l.linesUntil(events, `"id"`)), &next))
	revision := l.revision()

	l.g.Lead(3)
	l.join(3, "later")
	l.linesUntil(routes, "later")
	l.linesUntil(events, "later")
	l.srv[1].Close()
	for path, ended := range map[string]*bufio.Reader{
		fmt.Sprint(routesWatch, "?afterRevision=", revision): routes, eventsWatch + "?afterId=" + next.ID: events,
	} {
		l.linesUntil(ended, `{"error":{"code":14,`)
		if _, err := ended.ReadByte(); err != io.EOF {
			t.Errorf("the error is not the last line: %v", err)
		}
		if seen := l.linesUntil(l.plain(1, "GET "+path, "", "", 200), "later"); strings.Contains(seen, "earlier") {
			t.Errorf("%s repeats a change:\n%s", path, seen)
		}
	}
}

// A refusal before the first line has its own HTTP status.
func TestRESTWatchRefusals(t *testing.T) {
	l := newLab(t, 1, fsm.Options{HistoryLimit: 2}, func(d *Deps) { d.MaxWatchers = 1 })
	l.join(1, "a", "b", "c", "d")
	for path, reason := range map[string]string{
		routesWatch + "?afterRevision=1": "REVISION_COMPACTED", eventsWatch + "?afterId=999": "REVISION_COMPACTED",
		routesWatch + "?topic=orders": "INVALID", eventsWatch + "?afterId=-1": "INVALID",
	} {
		l.linesUntil(l.plain(1, "GET "+path, "", "", 400), reason)
	}
	l.plain(1, "GET "+routesWatch, "", "", 200)
	l.linesUntil(l.plain(1, "GET "+eventsWatch, "", "", 429), "LIMIT")
}

func TestStalledRESTWatcherIsDisconnected(t *testing.T) {
	l := newLab(t, 1, fsm.Options{}, func(d *Deps) { d.WriteTimeout = time.Second })
	l.http.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 1 << 10}
	l.plain(1, "GET "+routesWatch, "", "", 200)
	l.until("the keep-alives have filled the window, and the watch has ended", func() bool {
		return l.srv[0].watchers.Load() == 0
	})
}

// Each mistake that is easy to make with curl gets an answer that names the remedy, also through a follower.
func TestMistakesOverPlainHTTP(t *testing.T) {
	l := newLab(t, 3, fsm.Options{}, nil)
	l.join(1, "a", "b")
	const clusterRPC, nodeRPC = " /naradplane.v1.ClusterService/", " /naradplane.v1.NodeService/"
	const unary, framed = "application/json", "application/connect+json"
	for _, c := range []struct {
		request, contentType, body string
		status                     int
		want                       string
	}{
		{"GET /", "", "", 200, "/openapi.yaml"},
		{"GET" + clusterRPC + "WatchEvents", "", "", 405, eventsWatch},
		{"POST" + clusterRPC + "WatchEvents", unary, "{}", 415, eventsWatch},
		{"POST" + nodeRPC + "WatchRoutes", framed, `{"topics":[]}`, 400, routesWatch},
		{"POST" + nodeRPC + "WatchRoutes", framed, "", 400, routesWatch},
		{"POST" + clusterRPC + "SaveSnapshot", unary, "{}", 415, "gRPC client"},
		{"POST" + clusterRPC + "WatchEvents", framed, "\x00\x00\x00\x00\x0d" + `{"afterid":1}`, 200, "afterId"},
		{"POST" + clusterRPC + "Decommission", unary, `{"id":"a","dryrun":true}`, 400, "dryRun"},
		{"POST" + clusterRPC + "Decommission", unary, `{"id":"a","dry_run":true,"later":1}`, 200, "dryRun"},
		{"POST" + clusterRPC + "Decommission?dryRun=true", unary, `{"id":"a"}`, 400, "in the request body"},
		{"POST" + clusterRPC + "StartMove?dryRun=true", unary, `{"topic":"t"}`, 400, "cannot be honored"},
		{"POST" + clusterRPC + "StartMove", unary, `{"topic":"t","dryRun":true}`, 400, "cannot be honored"},
		{"POST" + clusterRPC + "StartMove", unary, `{"topic":"t","cutover":"manual"}`, 400, "CUTOVER_MANUAL"},
		{"POST" + clusterRPC + "Decommission?trace=1&dry-run", unary, `{"id":"a"}`, 400, "dryRun"},
		{"POST" + clusterRPC + "Decommission?trace=id", unary, `{"id":"a","dryRun":true}`, 200, "dryRun"},
	} {
		text, err := io.ReadAll(l.plain(2, c.request, c.contentType, c.body, c.status))
		if err != nil || !strings.Contains(string(text), c.want) {
			t.Errorf("%s %q: %v %s, want %s", c.request, c.body, err, text, c.want)
		}
	}
}
