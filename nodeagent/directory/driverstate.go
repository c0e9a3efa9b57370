package directory

import (
	"sync"
	"time"
)

// driverState is what the driver's latest answers have shown. It is safe for concurrent use.
type driverState struct {
	mu      sync.Mutex
	fits    string // see Store.Fits; empty while the driver does not answer
	started string // identifies the driver's latest start
	heard   time.Time
}

func (d *driverState) currentFits() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fits
}

func (d *driverState) swapFits(fits string) (previous string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	previous, d.fits = d.fits, fits
	return previous
}

// noteStart records an answer to Describe, and reports whether the driver has restarted since the previous one.
func (d *driverState) noteStart(started string) (restarted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	restarted = d.started != "" && d.started != started
	d.started, d.heard = started, time.Now()
	return restarted
}

// noteAlive records any other answer.
func (d *driverState) noteAlive() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.heard = time.Now()
}

// status returns the identifier of the driver's latest start, and the time since it last answered.
func (d *driverState) status() (started string, silent time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.started, time.Since(d.heard)
}
