package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/testca"
)

// With missing or superfluous TLS credentials, the error names the flags to change and does not suggest that the daemon
// is down.
func TestWithoutTheRightCredentials(t *testing.T) {
	ca := testca.New(t)
	creds := flagsOf(ca.Files(t, 1))
	secure := start(t, append([]string{"controller", "--name", "ctl-1", "--listen", "127.0.0.1:0",
		"--data-dir", t.TempDir()}, creds...)...)
	plain := start(t, "controller", "--name", "ctl-2", "--listen", "127.0.0.1:0", "--data-dir", t.TempDir())
	stranger := flagsOf(testca.New(t).Files(t, 2))
	for _, tc := range []struct {
		args []string
		want string
	}{
		{[]string{"--addr", secure.address(t, "ctl-1")}, "requires TLS: set --tls-cert"},
		{append([]string{"--addr", plain.address(t, "ctl-2")}, creds...), "does not use TLS"},
		{append([]string{"--addr", secure.address(t, "ctl-1")}, stranger...), "by the same CA"},
		{[]string{"--addr", unusedAddress(t)}, "is it running?"},
	} {
		r := run(t, "", append([]string{"cluster", "members", "--timeout", "1s"}, tc.args...)...)
		if r.code == codeDone || !strings.Contains(r.stderr, tc.want) {
			t.Errorf("%v: want %q: %s", tc.args, tc.want, r)
		}
	}
	secure.end(t)
	plain.end(t)
}

// A dead owner is reported once, however many partitions it has.
func TestOneDeadOwnerIsOneSentence(t *testing.T) {
	var o obstacles
	for i := range 100 {
		o.add(fmt.Sprint("t/", i), "its owner n2 is dead")
	}
	o.add("t/100", "its owner n3 does not answer")
	got := o.String()
	if want := "t/0, t/1, t/2 and 97 more: its owner n2 is dead; t/100: its owner n3 does not answer"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
