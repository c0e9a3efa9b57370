//go:build linux

package transfer_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/naradctl/naradctl-plane/transfer/move"
)

// changeType replaces a path with an entry of a random type.
func changeType(rng *rand.Rand, path string) {
	_ = os.RemoveAll(path)
	switch rng.IntN(3) {
	case 0:
		_ = os.WriteFile(path, fmt.Append(nil, rng.Uint64()), 0o600)
	case 1:
		_ = os.Symlink("keep", path)
	default:
		_ = os.MkdirAll(filepath.Join(path, "sub"), 0o700)
		_ = os.WriteFile(filepath.Join(path, "sub", "file"), []byte("x"), 0o600)
	}
}

func TestPathsThatChangeTypeDoNotFailAnAttempt(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := newTreeRig(t)
			root, rng := r.dir(r.a), rand.New(rand.NewPCG(seed, 2))
			var service sync.WaitGroup
			stopped := make(chan struct{})
			service.Go(func() {
				for {
					select {
					case <-stopped:
						return
					default:
						changeType(rng, filepath.Join(root, fmt.Sprint(rng.IntN(40))))
					}
				}
			})
			stop := sync.OnceFunc(func() { close(stopped); service.Wait() })
			defer stop()
			r.driver.onFreeze = stop
			attempts := 0
			r.b.beforeEach(func(step string) error {
				if step == move.Beginning.String() {
					if attempts++; attempts > 1 {
						t.Errorf("an attempt failed: %s", progressOf(r.b, r.id).LastError)
					}
				}
				return nil
			})
			r.move()
			r.compare()
		})
	}
}
