package report

import (
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
)

var nextRenewCA = cmdline.TLSInit.With("--renew")

// checkCertificates reports certificates that have expired or expire soon. A CA is reported once, for all daemons that
// have loaded it.
func (s status) checkCertificates() {
	var daemons []liveness.Daemon
	for _, k := range s.Controllers {
		daemons = append(daemons, liveness.Daemon{Controller: k.Name, Address: k.Address})
	}
	for _, n := range s.Nodes {
		daemons = append(daemons, liveness.Agent(n))
	}
	now := s.Live.Now
	var issuers []cluster.Issuer
	users := map[cluster.Issuer][]string{}
	for _, d := range daemons {
		e := s.Live.Contacts[d].Expiry
		if _, due := e.Due(now); due {
			if e.Issuer.Expires = e.Issuer.Expires.UTC(); users[e.Issuer] == nil {
				issuers = append(issuers, e.Issuer)
			}
			users[e.Issuer] = append(users[e.Issuer], d.String())
		}
	}
	for _, i := range issuers {
		names := users[i]
		if more := len(names) - MaxNamed; more > 0 {
			names = append(names[:MaxNamed], fmt.Sprintf("%d more", more))
		}
		next, remedy := nextRenewCA, "renew it, replace the tls.ca file of every daemon and client, and restart the "+
			"daemons one at a time"
		if i.Intermediate {
			next, remedy = cmdline.None, "have its issuer renew it, and replace it in the tls.cert files, which are "+
				"reloaded, and in any tls.ca file, which needs a restart"
		}
		s.add(degraded, causeCAExpiry, next, "%s %s, and with it the certificates of %s: %s",
			i, reporttext.ExpiryText(i.Expires, now), strings.Join(names, ", "), remedy)
	}
	for _, d := range daemons {
		e := s.Live.Contacts[d].Expiry
		if due, _ := e.Due(now); due {
			cost := ""
			if !e.Certificate.After(now) {
				cost = "connections to it fail; "
			}
			s.add(degraded, causeCertificateExpiry, reporttext.RenewCommand(e.Name),
				"the certificate of %s %s: %srun setup again, or on a host that was installed by hand, replace the "+
					"certificate; the files are reloaded without a restart",
				d, reporttext.ExpiryText(e.Certificate, now), cost)
		}
	}
}
