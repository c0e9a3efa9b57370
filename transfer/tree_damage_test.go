//go:build linux

package transfer_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/move"
)

func TestI5TreeDamagedBeforeItsVerificationIsCopiedAgain(t *testing.T) {
	for _, damage := range []string{
		"printf x | dd of=table bs=1 seek=1500000 conv=notrunc", "truncate -s 5 table", "rm table", "echo >>keep",
	} {
		t.Run(damage, func(t *testing.T) {
			r := newTreeRig(t)
			// Files of this size are compared as soon as they have arrived, even in a freeze.
			must.OK(t, os.WriteFile(filepath.Join(r.dir(r.a), "table"), bytes.Repeat([]byte("row\n"), 2<<20), 0o600))
			damaged := false
			r.b.beforeEach(func(step string) error {
				if step != move.Verifying.String() || damaged {
					return nil
				}
				damaged = true
				cmd := exec.Command("sh", "-c", damage)
				cmd.Dir = r.dir(r.b)
				return cmd.Run()
			})
			r.move()
			r.compare()
			if !damaged {
				t.Error("nothing was damaged")
			}
		})
	}
}

// Restored controllers may learn from the marker alone that the service has run elsewhere.
func TestI1MarkerRecordsThatTheDestinationServed(t *testing.T) {
	r := newTreeRig(t)
	r.move()
	eventually.Holds(t, "the marker records it", func() bool {
		ended := r.a.source.Ended()
		return len(ended) == 1 && ended[0].Served
	})
}
