// Package subprocess runs a daemon's commands, which must neither inherit its private variables nor outlive it.
package subprocess

import (
	"os/exec"
	"runtime"
	"syscall"
)

// Run runs a command to completion. On Linux the command is killed if this process dies, because a restarted daemon
// could otherwise run the same command concurrently. The command's children, such as a started service, keep running.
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
