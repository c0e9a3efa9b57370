//go:build !linux

package diskspace

import "syscall"

// blockSize returns the unit of st's block counts.
func blockSize(st *syscall.Statfs_t) uint64 { return uint64(st.Bsize) }
