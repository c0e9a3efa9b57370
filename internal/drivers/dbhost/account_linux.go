package dbhost

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// impersonate runs fn on a thread whose effective IDs are the account's. Linux keeps credentials per thread.
func (a Account) impersonate(fn func() error) error {
	result := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == os.Getpid() {
			// The main thread's credentials represent the process. Holding it forces the work onto another thread.
			result <- a.impersonate(fn)
			runtime.UnlockOSThread()
			return
		}
		self := Self()
		groups, err := unix.Getgroups()
		if err == nil {
			err = a.assume()
		}
		if err != nil {
			result <- fmt.Errorf("act as user %s, which needs CAP_SETUID and CAP_SETGID: %w", a.Name, err)
			return
		}
		result <- fn()
		// A thread that cannot be restored stays locked, so the runtime destroys it.
		if setEffective(unix.SYS_SETRESUID, self.uid) == nil && setEffective(unix.SYS_SETRESGID, self.gid) == nil &&
			unix.Setgroups(groups) == nil {
			runtime.UnlockOSThread()
		}
	}()
	return <-result
}

func (a Account) assume() error {
	groups := make([]int, len(a.groups))
	for i, gid := range a.groups {
		groups[i] = int(gid)
	}
	if err := unix.Setgroups(groups); err != nil {
		return err
	}
	if err := setEffective(unix.SYS_SETRESGID, a.gid); err != nil {
		return err
	}
	return setEffective(unix.SYS_SETRESUID, a.uid)
}

// setEffective makes a raw system call, because the library's wrappers apply to every thread.
func setEffective(call uintptr, id int) error {
	const unchanged = ^uintptr(0)
	if _, _, errno := unix.RawSyscall(call, unchanged, uintptr(id), unchanged); errno != 0 {
		return errno
	}
	return nil
}
