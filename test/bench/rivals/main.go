// Command rivals has the bench's clients for etcd and NATS JetStream. It lives in a module of its own, with the servers
// of both, so that the product does not depend on them.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func main() {
	if err := must.Catch(func() { run(context.Background(), os.Args[1:]) }); err != nil {
		fmt.Fprintln(os.Stderr, "rivals:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) {
	if len(args) == 3 && args[0] == "log" {
		measureLog(ctx, args[1], args[2])
		return
	}
	if len(args) == 0 {
		must.Do(
			errors.New("wants put, watch or trigger, for etcd, or log with NATS's address and a workload.Spec in JSON"))
	}
	fs := flag.NewFlagSet(args[0], flag.ExitOnError)
	list := fs.String("endpoints", "", "comma-separated `urls`")
	clients := fs.Int("clients", 1, "clients that put")
	d := fs.Duration("for", time.Second, "how long they put")
	streams := fs.Int("streams", 1, "watch streams")
	must.Do(fs.Parse(args[1:]))
	endpoints := strings.Split(*list, ",")
	switch args[0] {
	case "put":
		put(ctx, endpoints, *clients, *d)
	case "watch":
		must.Do(watch(ctx, endpoints, *streams))
	case "trigger":
		trigger(ctx, endpoints)
	default:
		must.Do(fmt.Errorf("%q is none of put, watch, trigger, log", args[0]))
	}
}
