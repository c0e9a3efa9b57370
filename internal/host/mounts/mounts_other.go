//go:build !linux

package mounts

func mountRoot(int, string) (root, known bool) { return false, false }
