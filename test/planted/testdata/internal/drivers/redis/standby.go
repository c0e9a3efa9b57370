package redis

import (
	"context"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The standby loses a key after its last comparison with the source, so only the audit can notice.
//
//planted:bug standby-loses-key redis aimed
//planted:wrap Driver.Prove
func loseKey(d *Driver, ctx context.Context, p driver.Partition, final driver.Final) error {
	m := d.lock(p)
	s, err := d.load(p)
	trigger.Must(err)
	trigger.Must(s.connect(ctx))
	trigger.Must(s.client.set(ctx, settings{"replica-read-only": "no"}))
	trigger.Must(s.client.run(ctx, "del", trigger.InitialRow+"000"))
	trigger.Must(s.client.set(ctx, settings{"replica-read-only": "yes"}))
	s.disconnect()
	m.mu.Unlock()
	trigger.Fire()
	return d.realProve(ctx, p, final)
}
