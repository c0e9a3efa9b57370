//go:build !linux

package directory

func isMountPoint(dir string) bool { return onOwnDevice(dir) }
