package mounts

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestFailingDiskFailsOnlyTheSpoiledFile(t *testing.T) {
	disk := NewFailing(t)
	spoiled, intact := filepath.Join(disk.Dir, "spoiled"), filepath.Join(disk.Dir, "intact")
	for _, path := range []string{spoiled, intact} {
		if err := os.WriteFile(path, make([]byte, 1<<20), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	disk.Spoil(spoiled, 100*BlockSize)
	if _, err := os.ReadFile(spoiled); !errors.Is(err, syscall.EIO) || disk.FailedReads() == 0 {
		t.Fatalf("reading the spoiled file: %v, after %d failed reads", err, disk.FailedReads())
	}
	if _, err := os.ReadFile(intact); err != nil {
		t.Fatal(err)
	}
	disk.Heal()
	if _, err := os.ReadFile(spoiled); err != nil {
		t.Fatalf("reading the healed file: %v", err)
	}
}
