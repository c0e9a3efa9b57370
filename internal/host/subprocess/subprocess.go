// Package subprocess runs commands that must not outlive the daemon that started them.
package subprocess

import (
	"os/exec"
	"runtime"
	"syscall"
)

// Run runs a command and waits for it. On Linux the command is killed if this process dies, so that it cannot race
// with the same command of a restarted daemon. Its children, such as a service that it started, keep running.
func Run(cmd *exec.Cmd) error {
	// The parent death signal is tied to the thread that starts the command.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	dieWithParent(cmd.SysProcAttr)
	return cmd.Run()
}
