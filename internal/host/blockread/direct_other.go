//go:build !linux && !darwin

package blockread

// startDirect does nothing on this platform, so blocks are read through the page cache.
func startDirect(uintptr) bool { return false }

// stopDirect does nothing on this platform.
func stopDirect(uintptr) {}
