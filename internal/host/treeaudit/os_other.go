//go:build !linux

package treeaudit

func dropCache(int) {}

// Now returns zero, which means that the clock of the file system is unknown.
func Now(string) int64 { return 0 }
