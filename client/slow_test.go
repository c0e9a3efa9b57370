package client_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/client"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestDirectoryScansGetTheCallersWholeTimeout(t *testing.T) {
	timeouts := make(chan time.Duration, 1)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		millis, _ := strconv.Atoi(r.Header.Get("Connect-Timeout-Ms"))
		timeouts <- time.Duration(millis) * time.Millisecond
		w.Header().Set("Content-Type", "application/proto")
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	defer server.Close()
	c, err := client.New(client.Options{
		Controllers: []string{server.Listener.Addr().String()}, AttemptTimeout: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	extended := func(_ any, err error) bool {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return <-timeouts > time.Minute
	}
	for name, ok := range map[string]bool{
		"adopt":                extended(c.Directories().AdoptDirectory(ctx, &planev1.AdoptDirectoryRequest{})),
		"move dry run":         extended(c.Cluster().PlanMoves(ctx, &planev1.PlanMovesRequest{To: "b"})),
		"decommission dry run": extended(c.Cluster().Decommission(ctx, &planev1.DecommissionRequest{DryRun: true})),
		"decommission":         !extended(c.Cluster().Decommission(ctx, &planev1.DecommissionRequest{})),
	} {
		if !ok {
			t.Errorf("%s has the wrong timeout", name)
		}
	}
}
