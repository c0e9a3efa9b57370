package directory

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// scriptedProber is a driver without a service. Its probe returns the stored result.
type scriptedProber struct {
	driver.Driver
	result atomic.Pointer[error]
	calls  atomic.Int64
}

var errHangs = errors.New("the probe hangs")

func (d *scriptedProber) Probe(ctx context.Context, _ driver.Partition) error {
	d.calls.Add(1)
	err := *d.result.Load()
	if errors.Is(err, errHangs) {
		<-ctx.Done()
	}
	return err
}

func TestProbeReportsOnlyLastingFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &scriptedProber{}
		s, err := Open(Options{Dir: t.TempDir(), Driver: d, Unwatched: true})
		must.OK(t, err)
		defer s.Shutdown()
		ps := s.stateOf(part)
		ps.view.copies[activeLocation] = &copyInfo{}
		ps.transition(onOpened, nil)
		s.done.Go(func() { s.prober.run(s.life) })
		expect := func(result error, after time.Duration, want string) {
			t.Helper()
			d.result.Store(&result)
			<-time.After(after)
			got := s.Problems()
			if (len(got) > 0) != (want != "") || !strings.Contains(fmt.Sprint(got), want) {
				t.Fatalf("%v for %s: got %v, want %q", result, after, got, want)
			}
		}
		refused := errors.New("connection refused")
		expect(refused, 3*time.Second, "")
		expect(nil, 3*time.Second, "")
		expect(refused, 9*time.Second, "connection refused")
		expect(nil, 3*time.Second, "")
		expect(errHangs, 8*time.Second, "no answer")
		ps.transition(onClosed, nil)
		expect(errHangs, 10*time.Second, "")
		ps.transition(onOpened, nil)
		d.calls.Store(0)
		expect(errors.ErrUnsupported, 50*time.Second, "")
		if n := d.calls.Load(); n != 1 {
			t.Errorf("a driver without a probe was asked %d times", n)
		}
	})
}

// gracefulStop is a driver whose stop has a time limit of its own.
type gracefulStop struct {
	contract.Containers
	deadline time.Time
}

func (d gracefulStop) StopDeadline(driver.Partition) time.Time { return d.deadline }

func TestStopWithinItsOwnLimitIsNotHung(t *testing.T) {
	for cause, begin := range map[health.Cause]func(*partitionState){
		health.CommandHung: func(ps *partitionState) { ps.view.copies[activeLocation].Frozen = true },
		health.StopFailed:  func(ps *partitionState) { ps.begin(&ps.view.closing) },
	} {
		synctest.Test(t, func(t *testing.T) {
			s, err := Open(Options{Dir: t.TempDir(), Driver: struct{ driver.Driver }{}, Unwatched: true})
			must.OK(t, err)
			defer s.Shutdown()
			ps := s.stateOf(part)
			ps.view.copies[activeLocation] = &copyInfo{}
			ps.transition(onOpened, nil)
			begin(ps)
			s.prober.extras.Containers = gracefulStop{deadline: time.Now().Add(time.Minute)}
			s.done.Go(func() { s.prober.run(s.life) })
			<-time.After(time.Minute + time.Second)
			if got := s.Problems(); len(got) > 0 {
				t.Errorf("at the end of the limit: %v", got)
			}
			<-time.After(2 * probeTimeout)
			if got := s.Problems(); len(got) != 1 || got[0].Cause != cause {
				t.Errorf("after the limit: got %v, want %s", got, cause)
			}
		})
	}
}
