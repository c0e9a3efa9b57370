package cluster_test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// The clone has the original's certificate, so it passes TLS and access control.
func TestClonedControllerIsNamedAndDoesNotVote(t *testing.T) {
	t.Parallel()
	e := startWith(t, 3, 0, func(o *harness.Options) {
		o.Secured, o.ControllerArgs = true, slices.Concat(o.ControllerArgs, patient)
	})
	original := e.cluster.Controllers[0]
	clone, err := e.cluster.PrepareAgent("clone") // only for its port and directory, and for the cleanup
	e.must(err)
	host, _, _ := net.SplitHostPort(original.Address)
	_, port, _ := net.SplitHostPort(clone.Address)
	clone.Address = net.JoinHostPort(host, port)
	clone.Args = slices.Concat(original.Args,
		[]string{"--listen", clone.Address, "--data-dir", clone.DataDir, "--advertise", original.Address})
	e.must(original.Signal(syscall.SIGSTOP))
	e.until("the disk is copied", func() error {
		return errors.Join(os.RemoveAll(clone.DataDir), harness.CopyDir(clone.DataDir, original.DataDir))
	})
	e.must(original.Signal(syscall.SIGCONT))
	e.must(clone.Start())
	conflict := e.problem("controller_conflict", "stop and disable the clone")
	e.must2(os.Stat(filepath.Join(clone.DataDir, "clone")))

	e.must(clone.Kill())
	e.must(original.Kill())
	e.must(clone.Start())
	unreachable := e.problem("controller_unreachable", original.Name+" is unreachable")
	e.set(&settings{MaxPasses: new(uint32(50))})
	unreachable.run().resolved()
	e.must(harness.Check(original.Running(), "the original has exited"))

	e.must(clone.Kill())
	conflict.resolved()
}
