package stores

import (
	"os"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// notes returns the destination's notes for a move to s.
func (s *side) notes(offer driver.Offer) string {
	s.t.Helper()
	plan, err := s.driver.Preflight(s.ctx, s.p, offer)
	must.OK(s.t, err)
	return strings.Join(plan.Notes, "\n")
}

// announcesCertificate checks the notes before and after replace, which stands in for another host's files.
func announcesCertificate(a, b *side, setting string, replace func()) {
	a.t.Helper()
	offer := a.offer()
	equal(a.t, "a warning about equal files", strings.Contains(b.notes(offer), "warning"), false)
	replace()
	contains(a.t, b.notes(offer), "warning: clients will get another certificate", setting)
}

func TestBuiltinPostgreSQLAnnouncesAnotherCertificate(t *testing.T) {
	t.Parallel()
	install := func(s *side) string {
		writeCertificate(s)
		must.OK(t, os.RemoveAll(s.Dir+"/tls"))
		must.OK(t, os.Rename(s.path("tls"), s.Dir+"/tls"))
		return ""
	}
	a := pgConfiguration{
		settings: []string{"ssl = on", "ssl_cert_file = '$HOST/tls/server.crt'", "ssl_key_file = '../tls/server.key'"},
		prepare:  install,
	}.start(t)
	a.open()
	announcesCertificate(a, newSide(t, "postgresql"), "ssl_cert_file", func() { install(a) })
}

func TestBuiltinRedisAnnouncesAnotherCertificate(t *testing.T) {
	t.Parallel()
	a := redisHost(t)
	a.configureRedis(redisConfigurations["tls"]...)
	a.writeOperatorFiles()
	a.startByHand(a.etc("redis.conf"))
	a.adopt()
	announcesCertificate(a, redisHost(t), "tls-cert-file", a.writeOperatorFiles)
}
