package client_test

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// TestMain runs a real controller and agent for the examples.
func TestMain(m *testing.M) {
	if err := runWithCluster(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runWithCluster(m *testing.M) error {
	dir, err := os.MkdirTemp("", "naradctl-plane-examples-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	binary, err := harness.Build(dir, "")
	if err != nil {
		return err
	}
	c, err := harness.New(harness.Options{Dir: dir, Release: binary, Controllers: 1})
	if err != nil {
		return err
	}
	defer c.KillAll()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := c.Start(ctx); err != nil {
		return err
	}
	if err := c.AddAgents(ctx, 1); err != nil {
		return err
	}
	if err := os.Setenv("NARADPLANE_ADDR", c.ControllerAddresses()[0]); err != nil {
		return err
	}
	m.Run()
	return nil
}
