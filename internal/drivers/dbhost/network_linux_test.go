package dbhost

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestStartWaitsOnlyForAMissingAddress(t *testing.T) {
	const absent = "192.0.2.77" // reserved for documentation
	asked := 0
	pendingOnce := func(context.Context) bool {
		asked++
		return asked == 1
	}
	present := []string{"*", "::*", "-::*", "0.0.0.0", "localhost", "127.0.0.1", "-::1"}
	must.OK(t, awaitAddresses(t.Context(), present, time.Hour, pendingOnce))
	must.OK(t, awaitAddresses(t.Context(), append(present, absent), 0, pendingOnce))
	if asked != 0 {
		t.Fatal("a server that is reachable keeps depending on the network")
	}
	must.OK(t, awaitAddresses(t.Context(), append(present, "-"+absent), time.Hour, pendingOnce))
	if asked != 2 {
		t.Fatalf("the network's state was read %d times", asked)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := awaitAddresses(ctx, []string{"localhost", absent}, 0, func(context.Context) bool {
		cancel()
		return true
	})
	if !errors.Is(err, context.Canceled) || !strings.Contains(fmt.Sprint(err), absent) {
		t.Errorf("an interrupted wait returns %v", err)
	}
}
