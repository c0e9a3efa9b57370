package resync

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/test/rig/memdisk"
)

// fatalLogger simulates a process that dies on Pebble's first fatal error.
type mortal struct{ dead chan struct{} }

func (mortal) Infof(string, ...any)  {}
func (mortal) Errorf(string, ...any) {}
func (m mortal) Fatalf(string, ...any) {
	close(m.dead)
	select {}
}

// Pebble needs no resync: whatever it recovers when it opens is durable, even if an earlier sync of that data failed.
func TestPebbleNeedsNone(t *testing.T) {
	for _, file := range []string{".log", "MANIFEST"} {
		t.Run(file, func(t *testing.T) {
			var away atomic.Bool
			disk := memdisk.New(vfs.NewCrashableMem())
			disk.Fail = func(path string) error {
				if away.Load() && strings.Contains(path, file) {
					return syscall.EIO
				}
				return nil
			}
			open := func(log pebble.Logger) *pebble.DB {
				t.Helper()
				db, err := pebble.Open("db", &pebble.Options{
					FS: disk, FormatMajorVersion: pebble.FormatNewest, Logger: log,
				})
				if err != nil {
					t.Fatal(err)
				}
				return db
			}
			dead := make(chan struct{})
			db := open(mortal{dead})
			away.Store(true)
			go func() {
				_ = db.Set([]byte("k"), []byte("v"), pebble.Sync)
				_ = db.Flush()
			}()
			<-dead
			away.Store(false)
			disk = disk.Restart()
			if _, _, err := open(mortal{}).Get([]byte("k")); err != nil {
				t.Fatalf("a restarted process reads: %v", err)
			}
			disk = disk.PowerCut(nil)
			if _, _, err := open(mortal{}).Get([]byte("k")); err != nil {
				t.Fatalf("after a power cut: %v; it was read before", err)
			}
		})
	}
}
