package cluster_test

import (
	"net"
	"net/http"
	"testing"
	"time"
)

// A backup lists the addresses of the live cluster's agents. A controller that is restored from it must not invite
// them, because an agent without a lease would follow, and could not return.
func TestRestoredControllersInviteNoAgents(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	agent, file := e.cluster.Agents[0], e.snapshot()
	e.must(agent.Kill())
	e.loseControllers()

	// The test listens in the agent's place, to see what the agent would be told.
	listener, err := net.Listen("tcp", agent.Listen)
	e.must(err)
	invitations := make(chan string, 1)
	server := &http.Server{ReadHeaderTimeout: time.Minute}
	server.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" {
			select {
			case invitations <- r.Header.Get("Naradplane-Controllers"):
			default:
			}
		}
	})
	go func() { _ = server.Serve(listener) }() // ends with Close
	defer server.Close()

	e.restore(file)
	select {
	case addresses := <-invitations:
		if addresses != "" {
			t.Errorf("a node that has not reported since the restore is invited to %s", addresses)
		}
	case <-e.ctx.Done():
		t.Fatal("the restored controller did not dial the agent")
	}
}
