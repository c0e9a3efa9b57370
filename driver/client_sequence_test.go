package driver_test

import (
	"context"
	"errors"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// closeCounter is a driver that accepts Open and Close unless it is broken, and rejects every copy.
type closeCounter struct {
	driver.Driver
	closes atomic.Int32
	broken atomic.Bool
}

func (d *closeCounter) Open(context.Context, driver.Partition, bool) error {
	if d.broken.Load() {
		return errors.New("broken")
	}
	return nil
}

func (d *closeCounter) Close(ctx context.Context, p driver.Partition) error {
	d.closes.Add(1)
	return d.Open(ctx, p, false)
}

func (*closeCounter) Check(context.Context, driver.Partition) (uint64, error) {
	return 0, errors.New("corrupt")
}

func TestRecoverSequence(t *testing.T) {
	d, ctx := &closeCounter{}, t.Context()
	server := httptest.NewServer(driver.Handler(d))
	defer server.Close()
	var saved uint64
	dial := func(after uint64) *driver.Client {
		c := must.Get(driver.Dial(server.Listener.Addr().String(), after))
		t.Cleanup(c.Shutdown)
		saved = 0
		d.closes.Store(0)
		c.RecoverSequence(func(after uint64) error {
			saved = after
			return nil
		})
		return c
	}
	p := driver.Partition{Name: "t/0", Directory: t.TempDir()}
	must.OK(t, dial(1<<32+1).Open(ctx, p, true))
	must.OK(t, dial(1<<32).Open(ctx, p, true)) // late by one call
	superseded := dial(5000 << 32)
	must.OK(t, superseded.Open(ctx, p, true))
	for range 20 { // the agent is wiped each time
		must.OK(t, dial(1<<32).Open(ctx, p, true))
	}
	after := saved + 1<<32
	if err := superseded.Open(ctx, p, true); err == nil {
		t.Error("a superseded client has overtaken its successor")
	}
	if err := dial(after).Open(ctx, p, true); err != nil || d.closes.Load() != 0 {
		t.Errorf("a restart with the saved number: %v, after %d calls of Close", err, d.closes.Load())
	}
	if _, err := dial(after+100).Check(ctx, p); err == nil || saved != 0 {
		t.Errorf("a corrupt copy: got %v, and saved %d", err, saved)
	}
	d.broken.Store(true)
	if err := dial(after+200).Open(ctx, p, false); err == nil || d.closes.Load() != 0 {
		t.Errorf("deleted files: got %v, after %d calls of Close", err, d.closes.Load())
	}
	if err := dial(after+300).Close(ctx, p); err == nil || saved != 0 {
		t.Errorf("a broken driver: got %v, and saved %d", err, saved)
	}
	d.broken.Store(false)
	if err := dial(after+400).Open(ctx, p, true); err != nil || saved != 0 {
		t.Errorf("a repaired driver: got %v, and saved %d", err, saved)
	}
}
