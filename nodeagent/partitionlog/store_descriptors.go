package partitionlog

import "syscall"

// defaultMaxOpenFiles leaves most of the process's descriptors to connections, reads and the agent's database.
func defaultMaxOpenFiles() int {
	limit := syscall.Rlimit{Cur: 1024}
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // on failure, assume the common default
	return int(min(limit.Cur/4, 8192))
}

// descriptorPool bounds the file descriptors used for appends, whatever the number of partitions.
type descriptorPool struct {
	// idle has a token for each log that keeps its active segment open between appends.
	idle chan struct{}
	// writing has a token for each append in progress, which uses up to two descriptors.
	writing chan struct{}
}

func newDescriptorPool(limit int) descriptorPool {
	return descriptorPool{idle: make(chan struct{}, limit/2), writing: make(chan struct{}, max(limit/4, 1))}
}
