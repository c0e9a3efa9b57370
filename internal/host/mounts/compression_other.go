//go:build !linux

package mounts

import "os"

// BtrfsCompresses returns false.
func BtrfsCompresses(*os.File) bool { return false }
