package stores

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

const (
	// patience is the timeout of a call.
	patience = 15 * time.Second
	// seek is the retry interval while no host serves a partition. probe is the interval for the other hosts while one
	// does.
	seek  = 5 * time.Millisecond
	probe = 500 * time.Millisecond
)

// Load writes to partitions while they move. It detects lost writes and concurrent owners, and measures pauses.
//
// Its clients know nothing about moves. Each partition has one client per host, which writes continuously while it
// succeeds and retries periodically otherwise.
type Load struct {
	// pace is the interval between a client's writes.
	pace       time.Duration
	partitions []*partition
	hosts      []Store
	writers    sync.WaitGroup
}

type partition struct {
	name string

	mu    sync.Mutex
	next  int
	acked []int
	// owner is the host that sent the latest acknowledgement, and last is its time.
	owner  int
	last   time.Time
	runs   []run
	pauses []time.Duration
	// gap is the longest time between two acknowledgements since TakeLongestGap.
	gap time.Duration
}

// run is a series of writes that one host acknowledged without a failure in between. The host served at least from
// first to last.
type run struct {
	host        int
	first, last time.Time // when the first was acknowledged, and the last was sent
}

// NewLoad returns a load whose clients write at most once per pace.
func NewLoad(pace time.Duration, partitions ...string) *Load {
	l := &Load{pace: pace}
	for _, name := range partitions {
		l.partitions = append(l.partitions, &partition{name: name, owner: -1})
	}
	return l
}

// Add starts the clients of another host. They end with ctx; see Wait.
func (l *Load) Add(ctx context.Context, host Store) {
	n := len(l.hosts)
	l.hosts = append(l.hosts, host)
	for _, p := range l.partitions {
		l.writers.Go(func() { l.write(ctx, p, n, host) })
	}
}

// Wait returns when all clients have ended.
func (l *Load) Wait() { l.writers.Wait() }

func (l *Load) write(ctx context.Context, p *partition, n int, host Store) {
	var conn Conn
	serves := -1 // the index of the present run
	for ctx.Err() == nil {
		number, sent := p.number(), time.Now()
		err := once(ctx, &conn, host, p.name, number)
		if err == nil {
			serves = p.acknowledged(n, number, serves, sent)
		} else {
			serves = -1
		}
		if err == nil {
			backoff.Sleep(ctx, time.Until(sent.Add(l.pace)))
			continue
		}
		// While another host serves the partition, retry only every probe interval.
		for next := time.Now().Add(probe); ctx.Err() == nil; {
			if at := p.overdueAt(l.pace); at.After(time.Now()) && next.After(time.Now()) {
				backoff.Sleep(ctx, time.Until(at))
				continue
			}
			backoff.Sleep(ctx, seek)
			break
		}
	}
	if conn != nil {
		_ = conn.Close()
	}
}

// once writes one number, connecting first if necessary.
func once(ctx context.Context, conn *Conn, host Store, partition string, number int) (err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if *conn == nil {
		if *conn, err = host.Dial(ctx, partition); err != nil {
			*conn = nil
			return err
		}
	}
	if err = (*conn).Write(ctx, number); err != nil {
		_ = (*conn).Close()
		*conn = nil
	}
	return err
}

func (p *partition) number() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next++
	return p.next
}

func (p *partition) acknowledged(host, number, serves int, sent time.Time) int {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.acked = append(p.acked, number)
	if serves < 0 {
		serves = len(p.runs)
		p.runs = append(p.runs, run{host: host, first: now})
	}
	p.runs[serves].last = sent
	if p.owner >= 0 && p.owner != host {
		p.pauses = append(p.pauses, now.Sub(p.last))
	}
	if p.owner >= 0 {
		p.gap = max(p.gap, now.Sub(p.last))
	}
	p.owner, p.last = host, now
	return serves
}

// overdueAt returns the time at which the next acknowledgement is overdue.
func (p *partition) overdueAt(pace time.Duration) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last.Add(2 * pace)
}

// Acknowledged returns the lowest count of acknowledged writes of any partition, and the total.
func (l *Load) Acknowledged() (least, all int) {
	for i, p := range l.partitions {
		p.mu.Lock()
		n := len(p.acked)
		p.mu.Unlock()
		if i == 0 || n < least {
			least = n
		}
		all += n
	}
	return least, all
}

// More waits until the lowest count of acknowledged writes has grown by more.
func (l *Load) More(ctx context.Context, more int) error {
	before, _ := l.Acknowledged()
	return harness.Poll(ctx, "clients write to every partition", func() error {
		least, _ := l.Acknowledged()
		return harness.Check(least >= before+more, "one has only %d of %d new writes", least-before, more)
	})
}

// Pauses returns the gaps between one host's last acknowledgement and the next host's first, for the named partitions
// or else for all.
func (l *Load) Pauses(names ...string) []time.Duration {
	var out []time.Duration
	for _, p := range l.partitions {
		if len(names) > 0 && !slices.Contains(names, p.name) {
			continue
		}
		p.mu.Lock()
		out = append(out, p.pauses...)
		p.mu.Unlock()
	}
	return out
}

// TakeLongestGap returns the longest time between two acknowledgements of a partition since the previous call.
func (l *Load) TakeLongestGap() (longest time.Duration) {
	for _, p := range l.partitions {
		p.mu.Lock()
		longest, p.gap = max(longest, p.gap), 0
		p.mu.Unlock()
	}
	return longest
}

// OwnersAtOnce is the largest number of hosts that acknowledged writes of one partition at the same time.
func (l *Load) OwnersAtOnce() int {
	most := 0
	for _, p := range l.partitions {
		p.mu.Lock()
		most = max(most, together(p.runs))
		p.mu.Unlock()
	}
	return most
}

func together(runs []run) int {
	most := 0
	for i, a := range runs {
		var with []run
		for _, b := range runs[i+1:] {
			if a.host != b.host && !a.first.After(b.last) && !b.first.After(a.last) {
				with = append(with, b)
			}
		}
		most = max(most, 1+together(with))
	}
	return most
}

// Lost reads every partition from its owner and returns the acknowledged writes that are missing. The clients must have
// stopped.
func (l *Load) Lost(ctx context.Context) (lost []string, err error) {
	for _, p := range l.partitions {
		have, err := l.read(ctx, p.name)
		if err != nil {
			return lost, err
		}
		slices.Sort(have)
		for _, n := range p.acked {
			if _, ok := slices.BinarySearch(have, n); !ok {
				lost = append(lost, fmt.Sprintf("%s: %d", p.name, n))
			}
		}
	}
	return lost, nil
}

func (l *Load) read(ctx context.Context, name string) ([]int, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var have []int
	served := 0
	var errs []error
	for _, host := range l.hosts {
		conn, err := host.Dial(ctx, name)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		found, err := conn.Read(ctx)
		if errs = append(errs, err, conn.Close()); err == nil {
			have = found
			served++
		}
	}
	if served != 1 {
		return nil, fmt.Errorf("%s is served by %d hosts: %w", name, served, errors.Join(errs...))
	}
	return have, nil
}

// Fill adds mib MiB to every partition whose store supports it.
func (l *Load) Fill(ctx context.Context, mib int) error {
	for _, p := range l.partitions {
		p.mu.Lock()
		owner := p.owner
		p.mu.Unlock()
		if owner < 0 {
			return fmt.Errorf("%s is served by nobody", p.name)
		}
		conn, err := l.hosts[owner].Dial(ctx, p.name)
		if err != nil {
			return err
		}
		if c, ok := conn.(Filler); ok {
			err = c.Fill(ctx, mib)
		}
		if err = errors.Join(err, conn.Close()); err != nil {
			return fmt.Errorf("fill %s: %w", p.name, err)
		}
	}
	return nil
}
