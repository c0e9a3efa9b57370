package main

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// startProxy puts PgBouncer or HAProxy in front of a topic, and returns its router as a victim.
func (d *services) startProxy(ctx context.Context, topic string) (*stores.Proxy, victim) {
	proxy, err := stores.StartProxy(ctx, stores.Examples(d.examples), d.cluster.Release, topic, topic,
		filepath.Join(d.dir, topic+"-proxy"), d.cluster.Reach(d.cluster.ControllerAddresses()...)...)
	if err != nil {
		must.Do(errors.Join(err, proxy.Stop()))
	}
	return proxy, victim{name: "the router", kill: func(context.Context, string, string, string) error {
		return errors.Join(proxy.Router.Kill(), proxy.Router.Start())
	}}
}
