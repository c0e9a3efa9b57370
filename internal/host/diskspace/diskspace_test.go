package diskspace

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
)

func TestReserve(t *testing.T) {
	for _, c := range []struct{ total, want cluster.Bytes }{{0, 0}, {100 << 20, 10 << 20}, {1 << 40, 64 << 20}} {
		if got := Reserve(c.total); got != c.want {
			t.Errorf("of %d bytes %d are kept free, want %d", c.total, got, c.want)
		}
	}
	g := &Guard{dir: "d", log: zap.NewNop(), measure: func(string) (Space, error) {
		return Space{}, errors.New("no idea")
	}}
	if err := g.Check(); err != nil {
		t.Errorf("a disk that can't be asked is taken for full: %v", err)
	}
}

// When another process fills the disk, Pebble's writes wait for free space instead of ending the process or losing
// data.
func TestWritesWaitForFreeSpace(t *testing.T) {
	small := mounts.NewSmall(t, 32<<20)
	g := New(small.Dir, zap.NewNop())
	db, err := pebble.Open(small.Dir+"/db", &pebble.Options{
		FS: g.FS(t.Context(), vfs.Default), Logger: fatal{t}, MemTableSize: 1 << 20,
	})
	if err != nil {
		t.Fatal(err)
	}
	small.Fill()
	if g.Check() == nil || g.CheckStart() == nil {
		t.Error("a full disk has room")
	}
	done := make(chan error, 1)
	go func() {
		var err error
		for i := range 100 {
			err = errors.Join(err, db.Set([]byte{byte(i)}, make([]byte, 64<<10), pebble.Sync))
		}
		done <- err
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	select {
	case err := <-done:
		t.Fatalf("6 MB were written to a full disk: %v", err)
	case <-ctx.Done():
	}
	small.Free()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
}

type fatal struct{ t *testing.T }

func (fatal) Infof(string, ...any)             {}
func (f fatal) Errorf(format string, a ...any) { f.t.Logf(format, a...) }
func (f fatal) Fatalf(format string, a ...any) {
	f.t.Errorf("the process would end: "+format, a...)
	panic(syscall.ENOSPC)
}

// Only a measurement far above the reserve is reused, and only briefly.
func TestCheckReusesAmpleSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		free, measured := ampleSpace, 0
		g := &Guard{measure: func(string) (Space, error) {
			measured++
			return Space{Free: free, Total: 1 << 40}, nil
		}}
		check := func(wantFull bool, wantMeasured int) {
			t.Helper()
			if err := g.Check(); (err != nil) != wantFull || measured != wantMeasured {
				t.Fatalf("%d bytes free: %v after %d measurements, want %d", free, err, measured, wantMeasured)
			}
		}
		check(false, 1)
		check(false, 2)
		free++
		check(false, 3)
		check(false, 3)
		free = 0
		<-time.After(ampleFor)
		check(true, 4)
		check(true, 5)
	})
}
