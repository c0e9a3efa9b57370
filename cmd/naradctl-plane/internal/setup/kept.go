package setup

import (
	"context"
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
)

// warnKeptAddresses names the proxies of "routes --keep-address", which need the program that a removal deletes.
func (r *run) warnKeptAddresses(ctx context.Context) error {
	for _, h := range r.hosts {
		units, err := h.run(ctx, contactTimeout,
			sh(`find /etc/systemd/system -maxdepth 1 -name %s -printf '%%f\n'`, kept.UnitPattern), nil)
		if err != nil {
			return fmt.Errorf("%s: list the kept addresses: %w", h.SSH, err)
		}
		for unit := range strings.FieldsSeq(units) {
			cmdline.Fprintf(r.Out,
				"warning: %s keeps a service's old addresses with %s, which cannot start again after "+
					"the removal: point its clients at the service, and then run there: %s\n", h.SSH, unit,
				cmdline.New("systemctl", "disable", "--now", unit).Under("sudo"))
		}
	}
	return nil
}
