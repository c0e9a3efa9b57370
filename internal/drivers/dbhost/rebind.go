package dbhost

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/host/interfaces"
	"github.com/naradctl/naradctl-plane/internal/listen"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
)

// Addresses returns the node's address, followed by the IP addresses to which it resolves.
func (h Host) Addresses(ctx context.Context) []string { return resolve(ctx, h.Address) }

func resolve(ctx context.Context, host string) []string {
	// If the name does not resolve, bindings to the host's addresses stay unchanged, for CheckPort to report.
	ips, _ := dial.Lookup(ctx, host)
	var resolved []string
	for _, ip := range ips {
		resolved = append(resolved, ip.String())
	}
	slices.Sort(resolved)
	return slices.Compact(append([]string{host}, resolved...))
}

// Rebind adapts a list of listening addresses to this node, by listen.Map. previous and advertised are the Addresses
// and the Advertised of the node for which the list was meant. An address that must not be mapped stays in the list,
// and the error gives the reason.
func (h Host) Rebind(ctx context.Context, list, previous []string, advertised string) (out []string, err error) {
	from := listen.Source{Service: previous}
	if advertised != "" {
		from.Advertised = resolve(ctx, advertised)
	}
	to := listen.Destination{Service: h.Addresses(ctx), Chosen: h.Advertised != ""}
	to.Interfaces, _ = interfaces.Addresses() // without them no subnet matches, and the other rules apply
	for _, address := range list {
		// Redis marks an optional address with a leading dash.
		bare := strings.TrimPrefix(address, "-")
		mapped, refusal := listen.Map(bare, from, to)
		if err = cmp.Or(err, refusal); mapped != bare {
			address = mapped
		}
		if !slices.Contains(out, address) {
			out = append(out, address)
		}
	}
	return out, err
}
