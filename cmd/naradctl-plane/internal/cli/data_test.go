package cli

import (
	"bytes"
	"context"
	"io"
	"testing"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// Records are sent while the input is still open. Ctrl-C then ends the command, which prints the count.
func TestProduceSendsWhenTheInputPauses(t *testing.T) {
	a := serveAnswers(t)
	in, typed := io.Pipe()
	t.Cleanup(func() { _ = typed.Close() })
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var stdout, stderr bytes.Buffer
	code := make(chan int)
	go func() {
		code <- Execute(ctx, []string{"produce", "orders", "--agent", a.address}, in, &stdout, &stderr)
	}()
	arrived := func() (n int) {
		for _, m := range a.requests() {
			n += len(m.(*nodev1.ProduceRequest).GetRecords())
		}
		return n
	}
	for i := range 2 {
		if _, err := io.WriteString(typed, "a line\n"); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the line", func() bool { return arrived() == i+1 })
	}
	interrupt()
	if got := <-code; got != codeDone || stdout.String() != "accepted 2 records\n" {
		t.Errorf("exit code %d, %q, %q; want the count", got, stdout.String(), stderr.String())
	}
}

// Without --ack, records are redelivered after --visibility. The command stops when it sees only repeats, and says so.
func TestConsumeStopsAtRedeliveries(t *testing.T) {
	a := serveAnswers(t)
	a.consumed = func(n int) []*nodev1.ConsumedRecord { // redeliver the same four records forever, two at a time
		return []*nodev1.ConsumedRecord{{Offset: uint64((n + 1) % 2 * 2), Value: []byte("x")},
			{Offset: uint64((n+1)%2*2 + 1), Value: []byte("x")}}
	}
	got := run(t, "", "consume", "orders", "--group", "look", "--visibility", "1s", "--agent", a.address)
	if want := "0\t0\t\tx\n0\t1\t\tx\n0\t2\t\tx\n0\t3\t\tx\n"; got.code != codeDone || got.stdout != want {
		t.Errorf("got %s, want each record once", got)
	}
}
