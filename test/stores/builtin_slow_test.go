//go:build slow

package stores

import (
	"fmt"
	"net"
	"regexp"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// TestBuiltinPassesStoreTest restarts each server dozens of times. "make databases-current" runs it.
func TestBuiltinPassesStoreTest(t *testing.T) {
	t.Parallel()
	for kind, c := range map[string]struct{ client, write, read string }{
		"redis": {"REDISCLI_AUTH=%s redis-cli -e -h %s -p %s ", "set {key} 1", "get {key} | grep -qx 1"},
		"postgresql": {"PGPASSWORD=%s psql -X -h %s -p %s -U postgres -d postgres -c ", `'create table {key} ()'`,
			`'table {key}'`},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newSide(t, kind)
			// Partition 2 is the standby.
			host := "$([ {index} = 2 ] && echo 127.0.0.2 || echo " + s.Host + ")"
			_, port, _ := net.SplitHostPort(harness.FreeAddress())
			client := fmt.Sprintf(c.client, "'"+Password+"'", host, port)
			out, err := storeTest(t, s.Driver()+"&port="+port, "--dir", s.Dir+"/test",
				"--write", client+c.write, "--read", client+c.read)
			must.OK(t, err)
			equal(t, "a warm check passed", regexp.MustCompile(`(?m)^ok .*standby`).MatchString(out), true)
		})
	}
}
