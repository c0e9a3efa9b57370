package plan

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// requireTrusted fails the test if a daemon would refuse the certificate that replaces a working one.
func (w *world) requireTrusted(h *Host) {
	if !h.Certificate.Foreign || h.Certificate.Expires.Before(w.Now) {
		return
	}
	for _, other := range w.all {
		for _, d := range Daemons {
			if s := other.Daemons[d]; s.Running && (other.LacksIssuer || s.Stale || s.PredatesCA) {
				w.t.Fatalf("%s gets a certificate that the %s of %s refuses", h.SSH, d, other.SSH)
			}
		}
	}
}

// withNewCA returns a cluster whose workstation has just added a CA.
func withNewCA(t *testing.T) *world {
	w := newWorld(t, "a", "b", "c", "d")
	w.run(whole)
	w.CA = "new and old"
	for _, h := range w.all {
		h.LacksIssuer, h.Certificate.Foreign = true, true
	}
	return w
}

func TestInterruptedRotationsConverge(t *testing.T) {
	for seed := range uint64(100) {
		random, w := rand.New(rand.NewPCG(seed, 0)), withNewCA(t)
		for _, w.Rotation = range []Rotation{StartRotation, FinishRotation}[seed%2:] {
			for runs := 0; len(w.run(random.IntN(4)).Steps) > 0; runs++ {
				if runs > 200 {
					t.Fatalf("seed %d does not converge: %v", seed, w.run(0).Steps)
				}
				random.Shuffle(len(w.Hosts), func(i, j int) { w.Hosts[i], w.Hosts[j] = w.Hosts[j], w.Hosts[i] })
			}
			for _, h := range w.all {
				if h.LacksIssuer || h.Certificate.Foreign != (w.Rotation == StartRotation) {
					t.Fatalf("seed %d, after %s: %+v", seed, w.Rotation, h)
				}
			}
		}
	}
}

func TestCertificatesFollowACAThatWasAddedByHand(t *testing.T) {
	w := withNewCA(t)
	for _, h := range w.all {
		h.LacksIssuer, h.Files[CAFile] = h.SSH == "d", File{Sum: "by hand", Edited: true}
	}
	if _, err := Make(&w.Input); err == nil || !strings.Contains(err.Error(), "lacks the CA") {
		t.Errorf("a host without the new CA: %v", err)
	}
	w.all[3].LacksIssuer, w.Hosts = false, w.all[1:]
	if _, err := Make(&w.Input); err == nil || !strings.Contains(err.Error(), "would cut off a") {
		t.Errorf("a host that is not listed: %v", err)
	}
	w.Hosts = w.all
	w.all[1].change(Agent, func(s *State) { s.PredatesCA = true })
	if p := w.run(whole); fmt.Sprint(p.Steps) != "[b: restart the agent]" || !p.Partial {
		t.Errorf("first plan: %v", p.Steps)
	}
	if p := w.run(whole); len(p.Steps) != len(w.all) || w.hasForeignCertificates() {
		t.Errorf("second plan: %v", p.Steps)
	}
}
