package router

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// proxyTimeout bounds one round of commands to the proxy.
const proxyTimeout = 10 * time.Second

// Proxy is the control interface of a running PgBouncer or HAProxy. It is not safe for concurrent use.
type Proxy interface {
	// repoint sends new connections to the routes' endpoints. rewritten reports that the output file has changed.
	repoint(ctx context.Context, routes []Route, rewritten bool) error
	close()
}

// pauser is a Proxy that must be told to hold its clients.
type pauser interface {
	// backends lists everything that can be paused, and matches it with the routes.
	backends(ctx context.Context, routes []Route) ([]backend, error)
	// pause makes new work wait. It does not wait for work in progress.
	pause(ctx context.Context, name string) error
	resume(ctx context.Context, name string) error
}

// backend is a PgBouncer database.
type backend struct {
	name      string
	partition string // empty if it belongs to no route
	paused    bool
	busy      bool // transactions are still in progress
}

// setHolds pauses the backends of the partitions that are down, and resumes those of the others. A pause is
// journaled first, so a crash cannot lose it and an operator's own pause is never lifted. It returns the partitions
// that have backends, and whether each is drained.
func setHolds(ctx context.Context, p pauser, st *state, routes []Route, down map[string]bool) (map[string]bool, error) {
	backends, err := p.backends(ctx, routes)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(st.Paused, func(name string, _ bool) bool {
		return !slices.ContainsFunc(backends, func(b backend) bool { return b.name == name && b.paused })
	})
	var errs []error
	drained := map[string]bool{}
	for _, b := range backends {
		var err error
		switch {
		case down[b.partition] && !b.paused:
			st.Paused[b.name] = true
			if err = st.save(); err == nil {
				err = p.pause(ctx, b.name)
			}
		case !down[b.partition] && st.Paused[b.name]:
			if err = p.resume(ctx, b.name); err == nil {
				delete(st.Paused, b.name)
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", b.name, err))
		}
		others, seen := drained[b.partition]
		drained[b.partition] = (others || !seen) && down[b.partition] && b.paused && !b.busy
	}
	return drained, errors.Join(errs...)
}

// resumeAll lifts every journaled pause, even if ctx is canceled.
func resumeAll(ctx context.Context, proxy Proxy, st *state) error {
	p, ok := proxy.(pauser)
	if !ok || len(st.Paused) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), proxyTimeout)
	defer cancel()
	_, err := setHolds(ctx, p, st, nil, nil)
	return err
}
