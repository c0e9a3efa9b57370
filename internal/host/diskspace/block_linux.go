package diskspace

import "syscall"

// blockSize returns the unit of st's block counts. Bsize is only the preferred size of a transfer.
func blockSize(st *syscall.Statfs_t) uint64 { return uint64(st.Frsize) }
