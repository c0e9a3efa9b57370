package execdriver

import (
	"context"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
)

// holdState tracks whether a service has been told not to rewrite large files.
type holdState struct {
	// command serializes this partition's hold and release commands. A freeze never waits for it.
	command sync.Mutex
	// since and end are guarded by Driver.holds. end is nil without a hold.
	since time.Time
	end   *time.Timer
}

// Files implements driver.Driver.
func (d *Driver) Files(ctx context.Context, p driver.Partition, hold time.Duration) (driver.Files, error) {
	return d.files(), d.hold(ctx, p, hold)
}

// hold runs the hold command, which stops the service from rewriting large files, and schedules the release after
// length. A length of zero only cancels that release, because a stopped service restarts without a hold.
func (d *Driver) hold(ctx context.Context, p driver.Partition, length time.Duration) error {
	if d.commands.Hold == "" {
		return nil
	}
	h := d.holdOf(p)
	if length == 0 {
		d.setHold(h, nil)
		return nil
	}
	h.command.Lock()
	defer h.command.Unlock()
	if d.pausedRecently(h, length/2) {
		return nil
	}
	d.setHold(h, nil)
	ctx, cancel := context.WithTimeout(ctx, holdTime)
	defer cancel()
	if _, err := run(ctx, "hold", d.commands.Hold, p); err != nil {
		return err
	}
	d.setHold(h, time.AfterFunc(length, func() { d.release(p, h) }))
	return nil
}

// release ends a hold that was not renewed. A failure is taken to mean that the service has exited, which also ends the
// hold.
func (d *Driver) release(p driver.Partition, h *holdState) {
	h.command.Lock()
	defer h.command.Unlock()
	d.setHold(h, nil)
	ctx, cancel := context.WithTimeout(context.Background(), releaseTime)
	defer cancel()
	_, _ = run(ctx, "release", d.commands.Release, p)
}

func (d *Driver) holdOf(p driver.Partition) *holdState {
	d.holds.Lock()
	defer d.holds.Unlock()
	if d.pauses[p.Name] == nil {
		d.pauses[p.Name] = new(holdState)
	}
	return d.pauses[p.Name]
}

func (d *Driver) pausedRecently(h *holdState, within time.Duration) bool {
	d.holds.Lock()
	defer d.holds.Unlock()
	return h.end != nil && time.Since(h.since) < within
}

func (d *Driver) setHold(h *holdState, end *time.Timer) {
	d.holds.Lock()
	defer d.holds.Unlock()
	if h.end != nil {
		h.end.Stop()
	}
	h.since, h.end = time.Now(), end
}
