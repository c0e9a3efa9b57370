package etcdraft_test

import (
	"bytes"
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

// A member with a full disk waits for space, even at the end of a log file, and then resumes automatically without
// losing an acknowledged entry.
func TestFullDiskIsWaitedFor(t *testing.T) {
	small := mounts.NewSmall(t, 2<<20)
	c := newRawCluster(t, 1, 1<<30)
	c.hosts[0].dir = filepath.Join(small.Dir, "raft")
	c.startAll()
	b, ctx := c.Backend(0), consensustest.Context(t)
	command := bytes.Repeat([]byte("x"), 4<<10)
	done := 0
	propose := func(ctx context.Context) error {
		_, _, err := b.Propose(ctx, append(command, byte(done)))
		if err == nil {
			done++
		}
		return err
	}
	consensustest.Eventually(t, "it leads", func() bool { return propose(ctx) == nil })
	small.Fill()
	for {
		short, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		err := propose(short)
		cancel()
		if err != nil {
			break // the preallocated space is used up
		}
		if done > 1000 {
			t.Fatal("4 MB were written to a full disk")
		}
	}
	select {
	case <-b.Done():
		t.Fatalf("the member has stopped: %v", b.Err())
	default:
	}
	small.Free()
	for range 40 { // more than a file
		if err := propose(ctx); err != nil {
			t.Fatalf("after there was room again: %v", err)
		}
	}
	c.Restart(0)
	consensustest.Eventually(t, "everything is there after a restart", func() bool {
		return len(c.Machine(0).Records()) >= done
	})
}
