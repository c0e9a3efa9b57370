package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// statusDeadline is how long status may hide an outage, and how long it may show one that is over.
	statusDeadline = 15 * time.Second
	// maxSampleGap is the longest gap between samples that counts towards the deadline. In a longer one, no leader
	// answered or the machine was stalled, so status cannot be judged. leaderInvariant covers the first case.
	maxSampleGap = 2 * time.Second
	// nearMiss is how long an outage has to be hidden for the run to describe it. Status needs up to 10 s by design.
	nearMiss = 10 * time.Second
)

// sample is the leader's status together with what the run knows independently.
type sample struct {
	at     time.Time
	status *planev1.GetClusterStatusResponse
	owners map[string]string    // by partition
	lastOK map[string]time.Time // by partition, from the prober
	// faulty names the daemons and partitions that an injected fault currently affects.
	faulty []string
	// awaitingDiscard holds the findings about copies that are rightly kept after an injected fault.
	awaitingDiscard []*planev1.StatusFinding
}

// statusInvariant compares samples of the cluster status with the prober's results.
type statusInvariant struct {
	previous time.Time
	hidden   map[string]time.Duration // by partition: how long it has failed without being named
	stale    map[string]time.Duration // by finding: how long it has been shown without a reason
	StatusTally
}

// StatusTally shows how hard a run tested the invariant.
type StatusTally struct {
	Samples                     int
	LongestHidden, LongestStale time.Duration
	// Causes counts the samples that showed each cause.
	Causes map[string]int
}

func (t StatusTally) String() string {
	return fmt.Sprintf("status_samples=%d longest_hidden=%s longest_stale=%s causes=%s", t.Samples,
		seconds(t.LongestHidden), seconds(t.LongestStale), strings.Join(slices.Sorted(maps.Keys(t.Causes)), ","))
}

// observe takes the next sample and returns the violations that it completes.
func (v *statusInvariant) observe(s sample) (violations []string) {
	step := s.at.Sub(v.previous)
	if step > maxSampleGap {
		step = 0
	}
	crossed := func(d time.Duration) bool { return d >= statusDeadline && d-step < statusDeadline }
	hidden, stale := map[string]time.Duration{}, map[string]time.Duration{}
	for partition, owner := range s.owners {
		if s.lastOK[partition].After(v.previous) || s.names(partition, owner) {
			continue
		}
		hidden[partition] = v.hidden[partition] + step
		v.LongestHidden = max(v.LongestHidden, hidden[partition])
		if crossed(hidden[partition]) {
			violations = append(violations, fmt.Sprintf("%s on %s has failed for %s, but status names neither: %s %q",
				partition, owner, statusDeadline, s.status.GetVerdict(), s.status.GetReasons()))
		}
	}
	if v.Causes == nil {
		v.Causes = map[string]int{}
	}
	for _, f := range s.status.GetFindings() {
		if f.GetNode() == "" {
			continue
		}
		v.Causes[f.GetCause()]++
		if !s.recovered(f) {
			continue
		}
		key := f.GetNode() + " " + f.GetPartition()
		stale[key] = v.stale[key] + step
		v.LongestStale = max(v.LongestStale, stale[key])
		if crossed(stale[key]) {
			violations = append(violations, fmt.Sprintf("%s after recovery, status still says %q",
				statusDeadline, f.GetText()))
		}
	}
	v.Samples++
	v.previous = s.at
	v.hidden, v.stale = hidden, stale
	return violations
}

var (
	subjectPattern = regexp.MustCompile(`\b(agent-\d+|ctl-\d+|[a-z][a-z0-9-]*/\d+)\b`)
	// noticePattern matches findings about a node that do not claim an outage.
	noticePattern = regexp.MustCompile(`older copy|certificate of|high_disk_percent|out of contact|the clock of`)
)

// subjects returns the daemons and partitions that a text mentions.
func subjects(text string) []string { return subjectPattern.FindAllString(text, -1) }

// names reports whether status shows a partition or its owner as a problem. It reads the text, as an operator does, and
// therefore works with any version.
func (s sample) names(partition, owner string) bool {
	return slices.ContainsFunc(s.status.GetFindings(), func(f *planev1.StatusFinding) bool {
		text := f.GetText()
		degraded := f.GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_DEGRADED
		stalled := f.GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_STALLED
		if noticePattern.MatchString(text) {
			return false
		}
		return (degraded || stalled) && slices.Contains(subjects(text), partition) ||
			degraded && f.GetPartition() == "" && strings.Contains(text, "node "+owner+" ")
	})
}

// recovered reports whether nothing justifies a finding: no fault affects what it mentions, and the prober succeeds on
// every partition that it covers.
func (s sample) recovered(f *planev1.StatusFinding) bool {
	kept := f.GetCause() == "orphaned" || f.GetCause() == "audit_failed"
	if kept && discardable.MatchString(f.GetText()) || slices.Contains(s.awaitingDiscard, f) {
		return false // it lasts until the data is discarded
	}
	if strings.Contains(f.GetText(), "times in a row: until it has run for") {
		return false // the probation after crashes is meant to outlast them; run.healthy checks that it ends
	}
	if f.GetCause() == "clock_skew" && len(s.faulty) > 0 {
		return false // the finding of a tie may not name every host
	}
	if slices.ContainsFunc(subjects(f.GetText()), func(name string) bool { return slices.Contains(s.faulty, name) }) {
		return false
	}
	if p := f.GetPartition(); p != "" {
		return s.at.Sub(s.lastOK[p]) < probeTimeout
	}
	for p, owner := range s.owners {
		if owner == f.GetNode() && s.at.Sub(s.lastOK[p]) >= probeTimeout {
			return false
		}
	}
	return true
}

// watchStatus starts the prober and the invariant. stop ends both and may be called more than once.
func (r *run) watchStatus(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { r.probe(ctx) })
	running.Go(func() {
		for backoff.Sleep(ctx, probeInterval) {
			s, ok := r.sample(ctx)
			if ok {
				r.checkStatus(s)
			}
			if ctx.Err() == nil {
				r.checkLeader(ctx, s.status.GetLeader())
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func (r *run) checkStatus(s sample) {
	before := r.invariant.hidden
	violations := r.invariant.observe(s)
	explain := len(violations) > 0
	for partition, was := range before {
		switch now := r.invariant.hidden[partition]; {
		case was < nearMiss && now >= nearMiss:
			explain = true
			r.sayf("%s on %s last worked at %s, and status says %q", partition, s.owners[partition],
				s.lastOK[partition].Format(time.TimeOnly), s.status.GetReasons())
		case was >= nearMiss && now == 0:
			r.sayf("the outage of %s was hidden for %s", partition, seconds(was))
		}
	}
	for _, text := range violations {
		r.violate("%s", text)
	}
	if explain {
		for call, text := range r.prober.lastError.Range {
			r.sayf("the prober last failed to %s at %s", call, text)
		}
	}
}

// sample asks all controllers concurrently and takes the first answer that comes from a leader.
func (r *run) sample(ctx context.Context) (sample, bool) {
	var addresses, faulty []string
	r.mu.Lock()
	for _, d := range r.mu.daemons {
		if !d.agent {
			addresses = append(addresses, d.Address)
		}
		if !d.Running() {
			faulty = append(faulty, d.Name)
		}
	}
	faulty = append(faulty, r.mu.faulty...)
	r.mu.Unlock()
	answers := make(chan *sample, len(addresses))
	for _, address := range addresses {
		go func() { answers <- r.ask(ctx, address) }()
	}
	for range addresses {
		if s := <-answers; s != nil {
			s.at = time.Now()
			s.lastOK = r.prober.results()
			s.faulty = faulty
			for _, f := range s.status.GetFindings() {
				if r.keptAfterFault(f.GetPartition(), f.GetText()) {
					s.awaitingDiscard = append(s.awaitingDiscard, f)
				}
			}
			return *s, true
		}
	}
	return sample{}, false
}

// ask returns status and owners according to one controller, or nil if it has no leader.
func (r *run) ask(ctx context.Context, address string) *sample {
	// Slower answers are not cancelled when one has arrived, because that would close their connections.
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	api := r.cluster.ClientsOf(address)
	status, err := api.GetClusterStatus(ctx, &planev1.GetClusterStatusRequest{})
	if err != nil || status.GetLeader() == "" {
		return nil
	}
	s := &sample{status: status, owners: map[string]string{}}
	topics := slices.Collect(maps.Keys(r.writable()))
	if r.Outages {
		topics = append(topics, service)
	}
	for _, topic := range topics {
		res, err := api.DescribeTopic(ctx, &planev1.DescribeTopicRequest{Name: topic})
		if err != nil {
			return nil
		}
		for _, a := range res.GetAssignments() {
			s.owners[cluster.FormatPartition(topic, a.GetPartition().GetIndex())] = a.GetOwner()
		}
	}
	return s
}

// markFaulty records that a fault affects whatever its description mentions, until done is called.
func (r *run) markFaulty(description string) (done func()) {
	names := subjects(description)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.faulty = append(r.mu.faulty, names...)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, name := range names {
			i := slices.Index(r.mu.faulty, name)
			r.mu.faulty = slices.Delete(r.mu.faulty, i, i+1)
		}
	}
}

// healthy checks that every partition answers the prober and that status shows no outage.
func (r *run) healthy(ctx context.Context) error {
	s, ok := r.sample(ctx)
	if !ok {
		return errors.New("no leader answers")
	}
	for _, f := range s.status.GetFindings() {
		if f.GetNode() != "" {
			return errors.New(f.GetText())
		}
	}
	for partition := range s.owners {
		if s.at.Sub(s.lastOK[partition]) >= probeTimeout {
			return fmt.Errorf("%s does not answer the prober", partition)
		}
	}
	return nil
}
