package controller_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"sync"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/consensus/memory"
	"github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Example runs a controller on the in-memory backend, and changes a setting through the controller's API. The server
// has neither TLS nor access control, so it listens only on loopback.
func Example() {
	dir, err := os.MkdirTemp("", "controller")
	check(err)
	defer os.RemoveAll(dir)
	machine, err := fsm.Open(dir, fsm.Options{})
	check(err)
	defer machine.Close()
	backend, err := memory.NewCluster(1).Start(1, controller.StateMachine{Machine: machine})
	check(err)
	defer backend.Stop()

	// The in-memory backend calls its first member c1. A durable backend also stores the cluster's ID.
	name, clusterID := "c1", rand.Text()
	cfg := controller.DefaultConfig()
	cfg.Name = controller.Name(name)
	cfg.ClusterID = controller.ClusterID(clusterID)
	cfg.Agent = dialAgent
	ctl := controller.New(cfg, backend, machine, nil)
	api, err := controller.NewServer(controller.ServerDeps{Controller: ctl, Backend: backend, Machine: machine})
	check(err)

	// Agents and clients use both HTTP/1 and HTTP/2.
	server := &http.Server{Handler: api, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = ctl.Run(ctx) })
	running.Go(func() { _ = server.Serve(listener) })
	defer func() {
		api.Close() // ends the watches, for which Shutdown would wait
		check(server.Shutdown(ctx))
		cancel()
		running.Wait()
	}()

	c, err := client.New(client.Options{Controllers: []string{listener.Addr().String()}})
	check(err)
	defer c.Close()
	res, err := c.Cluster().UpdateSettings(ctx, &planev1.UpdateSettingsRequest{
		Settings: &planev1.Settings{MaxInFlightMoves: new(uint32(16))},
	})
	check(err)
	fmt.Println("max_in_flight_moves:", res.GetSettings().GetMaxInFlightMoves())

	// Output:
	// max_in_flight_moves: 16
}

// dialAgent returns the clients with which the controller calls an agent, for example to list the agent's copies.
func dialAgent(address string) controller.Agent {
	c := connect.NewClient(connecthttp.NewTransport(http.DefaultClient, "http://"+address))
	return controller.Agent{
		DirectoryServiceClient:  nodev1connect.NewDirectoryServiceClient(c),
		CopyServiceClient:       nodev1connect.NewCopyServiceClient(c),
		HostServiceClient:       nodev1connect.NewHostServiceClient(c),
		RetentionServiceClient:  nodev1connect.NewRetentionServiceClient(c),
		SupervisorServiceClient: nodev1connect.NewSupervisorServiceClient(c),
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
