package driver

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestDialWaitsForAFullBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "s")
		fd := must.Get(syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0))
		defer syscall.Close(fd)
		must.OK(t, errors.Join(syscall.Bind(fd, &syscall.SockaddrUnix{Name: path}), syscall.Listen(fd, 0)))
		defer must.Get(dialAddress(t.Context(), "unix:"+path)).Close() // fills the backlog

		began := time.Now()
		if _, err := dialAddress(t.Context(), "unix:"+path); err == nil || time.Since(began) != dialTimeout {
			t.Fatalf("with a full backlog, the dial returned %v after %s", err, time.Since(began))
		}
		time.AfterFunc(dialTimeout/2, func() { _ = syscall.Listen(fd, 1) }) // a failure fails the dial
		conn, err := dialAddress(t.Context(), "unix:"+path)
		must.OK(t, err)
		must.OK(t, conn.Close())
	})
}
