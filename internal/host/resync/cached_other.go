//go:build !linux

package resync

func dropCached(File, int64, int64) {}
