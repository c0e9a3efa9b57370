package dataplane

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestDecide(t *testing.T) {
	const after = 20 * time.Millisecond
	now := time.Unix(100, 0)
	route := Route{Owner: "a", Epoch: 5, Address: "a:1", Alive: true}
	moved := Route{Owner: "b", Epoch: 6, Address: "b:1", Alive: true}
	dead := Route{Owner: "a", Epoch: 5, Address: "a:1"}
	// frozen is the retry state after one refusal at now.
	frozen := retryState{}.after(&cluster.Error{Reason: cluster.ReasonFrozen}, route, now)
	for _, tc := range []struct {
		name string
		a    retryState
		s    situation
		want decision
	}{
		{"a healthy partition gets its batch", retryState{}, situation{known: true, route: route},
			decision{action: actSend}},
		{"a deleted topic's records are dropped", retryState{}, situation{gone: true}, decision{action: actDiscard}},
		{"without a route it waits", retryState{}, situation{}, decision{actWait, now.Add(maxWait)}},
		{"a partition that a restore lost waits for the claims", retryState{}, situation{others: true},
			decision{actWait, now.Add(maxWait)}},
		{"and is rerouted if none recovers it", retryState{since: now.Add(-keyOrderTimeout)}, situation{others: true},
			decision{action: actReroute}},
		{"refused, it waits its back-off", frozen, situation{known: true, route: route, others: true},
			decision{actWait, now.Add(minBackoff)}},
		{"a new route is tried at once", frozen, situation{known: true, route: moved, others: true},
			decision{action: actSend}},
		{"after the back-off it is asked again", frozen,
			situation{now: now.Add(minBackoff), known: true, route: route, others: true}, decision{action: actSend}},
		{"a dead owner's partition waits for reroute_after", retryState{},
			situation{known: true, route: dead, others: true}, decision{actWait, now.Add(after)}},
		{"and is then rerouted", retryState{since: now.Add(-after)}, situation{known: true, route: dead, others: true},
			decision{action: actReroute}},
		{"a topic with one partition waits however long", retryState{since: now.Add(-time.Hour)},
			situation{known: true, route: dead}, decision{actWait, now.Add(maxWait)}},
		{"a silent owner is rerouted around", retryState{since: now.Add(-after)},
			situation{known: true, route: route, others: true, peerRetryAt: now.Add(time.Minute)},
			decision{action: actReroute}},
		{"records with a key wait for an owner that lives", retryState{since: now.Add(1 - keyOrderTimeout)},
			situation{known: true, route: route, others: true, keyed: true, peerRetryAt: now.Add(time.Minute)},
			decision{actWait, now.Add(1)}},
		{"and not for ever", retryState{since: now.Add(-keyOrderTimeout)},
			situation{known: true, route: route, others: true, keyed: true, peerRetryAt: now.Add(time.Minute)},
			decision{action: actReroute}},
		{"nor for a dead one", retryState{since: now.Add(-after)}, situation{
			known: true, route: dead, others: true, keyed: true,
		},
			decision{action: actReroute}},
		{"overload is not rerouted",
			retryState{since: now.Add(-after), owner: "a", epoch: 5, failures: 1, retryAt: now.Add(9), overload: true},
			situation{known: true, route: route, others: true}, decision{actWait, now.Add(9)}},
		{"a failed reroute has its own back-off",
			retryState{since: now.Add(-after), rerouteAt: now.Add(4 * time.Millisecond)},
			situation{known: true, route: dead, others: true}, decision{actWait, now.Add(4 * time.Millisecond)}},
	} {
		if tc.s.now.IsZero() {
			tc.s.now = now
		}
		got, _ := decide(tc.a, tc.s, after)
		if diff := cmp.Diff(tc.want, got, cmp.AllowUnexported(decision{})); diff != "" {
			t.Errorf("%s: decision differs (-want +got)\n%s", tc.name, diff)
		}
	}
}

// An acknowledgement proves nothing once the owner may have been declared dead.
func TestI10LateAcknowledgementIsUnknown(t *testing.T) {
	sent := time.Unix(0, 0)
	ttl := 10 * time.Second
	refused := errors.New("refused")
	if err := rejectLateAck(nil, sent, sent.Add(ttl), ttl); err != nil {
		t.Errorf("an acknowledgement within lease_ttl: %v", err)
	}
	if err := rejectLateAck(nil, sent, sent.Add(ttl+1), ttl); cluster.ReasonOf(err) != cluster.ReasonNoLeader {
		t.Errorf("an acknowledgement after lease_ttl: %v, want NO_LEADER", err)
	}
	if err := rejectLateAck(refused, sent, sent.Add(2*ttl), ttl); err != refused {
		t.Errorf("a late refusal: %v", err)
	}
}

func TestAttemptBacksOffAndResets(t *testing.T) {
	now := time.Unix(0, 0)
	route := Route{Owner: "a", Epoch: 5}
	a := retryState{}
	var waits []time.Duration
	for range 12 {
		a = a.after(&cluster.Error{Reason: cluster.ReasonFrozen}, route, now)
		waits = append(waits, a.retryAt.Sub(now))
	}
	if waits[0] != minBackoff || waits[0] >= waits[1] || waits[len(waits)-1] != maxBackoff {
		t.Fatalf("the backoff must grow from %s to %s: %v", minBackoff, maxBackoff, waits)
	}
	for i := 1; i < len(waits); i++ {
		if waits[i] != min(2*waits[i-1], maxBackoff) {
			t.Fatalf("the backoff must double up to %s: %v", maxBackoff, waits)
		}
	}
	a = a.after(&cluster.Error{Reason: cluster.ReasonNotOwner, Owner: "c", Epoch: 9}, Route{Owner: "b", Epoch: 6}, now)
	if a.failures != 1 || a.hintOwner != "c" || a.hintEpoch != 9 || !a.since.Equal(now) {
		t.Errorf("after a refusal by a new route: %+v; want one failure, the hint, and the first failure's time", a)
	}
	if wait := a.retryAt.Sub(now); wait != minBackoff {
		t.Errorf("the first backoff on a new route is %s, want %s", wait, minBackoff)
	}
	if got := a.after(nil, route, now); got != (retryState{}) {
		t.Errorf("after success: %+v, want nothing", got)
	}
}

// Only a queue whose topic exists without its partition may be rerouted without a route.
func TestQueueOfALostPartitionHasARerouteTarget(t *testing.T) {
	n, p := oneNode(t)
	for q, want := range map[cluster.PartitionID]bool{{Topic: p.Topic, Index: 1}: true, {Topic: p.Topic + 1}: false} {
		if s := n.svc.dispatcher.situationOf(q, retryState{}); s.known || s.gone || s.others != want {
			t.Errorf("%s: got %+v, want others=%t", q, s, want)
		}
	}
}
