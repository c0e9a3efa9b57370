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
type fatalLogger struct{ dead chan struct{} }

func (fatalLogger) Infof(string, ...any)  {}
func (fatalLogger) Errorf(string, ...any) {}
func (m fatalLogger) Fatalf(string, ...any) {
	close(m.dead)
	select {}
}

// Pebble needs no resync: whatever it recovers when it opens is durable, even if an earlier sync of that data failed.
func TestPebbleNeedsNoResync(t *testing.T) {
	for _, file := range []string{".log", "MANIFEST"} {
		t.Run(file, func(t *testing.T) {
			var failing atomic.Bool
			disk := memdisk.New(vfs.NewCrashableMem())
			disk.Fail = func(path string) error {
				if failing.Load() && strings.Contains(path, file) {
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
			db := open(fatalLogger{dead})
			failing.Store(true)
			go func() {
				_ = db.Set([]byte("k"), []byte("v"), pebble.Sync)
				_ = db.Flush()
			}()
			<-dead
			failing.Store(false)
			disk = disk.Restart()
			if _, _, err := open(fatalLogger{}).Get([]byte("k")); err != nil {
				t.Fatalf("a restarted process reads: %v", err)
			}
			disk = disk.PowerCut(nil)
			if _, _, err := open(fatalLogger{}).Get([]byte("k")); err != nil {
				t.Fatalf("after a power cut: %v; it was read before", err)
			}
		})
	}
}
