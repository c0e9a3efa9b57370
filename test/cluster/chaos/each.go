package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	// eachLasts is the duration of a step of performEach. It equals the lease.
	eachLasts = 2 * time.Second
	// eachTimeout is how long performEach keeps trying after it has last injected a kind.
	eachTimeout = 3 * time.Minute
)

// performEach injects the kinds one after the other, and repeats those that were skipped or refused with other targets.
// A kind that it cannot inject is a violation.
func (r *run) performEach(ctx context.Context, kinds []*kind) {
	rng := rand.New(rand.NewPCG(r.Seed, 0))
	missing, progress := slices.Clone(kinds), time.Now()
	for len(missing) > 0 && time.Since(progress) < eachTimeout && backoff.Sleep(ctx, 500*time.Millisecond) {
		for _, k := range missing {
			r.poll(ctx, "all daemons answer", r.answering)
			if !r.injected(k) { // an outage may have ended meanwhile
				r.perform(ctx, []Step{{
					Kind: k, For: eachLasts, Amount: 0.1,
					Target: rng.IntN(1 << 20), Other: rng.IntN(1 << 20), Choice: rng.IntN(1 << 20),
				}})
			}
		}
		before := len(missing)
		if missing = slices.DeleteFunc(missing, r.injected); len(missing) < before {
			progress = time.Now()
		}
	}
	if len(missing) > 0 {
		r.violate("these kinds were never injected: %v", missing)
	}
}

func (r *run) injected(k *kind) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.performed[k.name] > 0
}

// answering returns an error unless every daemon that is to stay answers HTTP requests, whatever its health.
func (r *run) answering(ctx context.Context) (err error) {
	for _, d := range r.daemons(func(d *daemon) bool { return !d.leaving }) {
		resp, failure := r.cluster.Get(ctx, d.Address, "/healthz")
		if failure == nil {
			failure = resp.Body.Close()
		}
		err = errors.Join(err, failure)
	}
	return err
}
