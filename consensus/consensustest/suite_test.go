package consensustest_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// scripted is a cluster whose machines the test drives. It calls onAccess before each access to a machine.
type scripted struct {
	consensustest.Cluster
	machines []*consensustest.Machine
	onAccess func()
}

// newScripted returns a cluster with one member per entry, which that member has applied.
func newScripted(t *testing.T, entries ...consensus.Entry) *scripted {
	c := &scripted{onAccess: func() {}}
	for _, e := range entries {
		m := consensustest.Open(&consensustest.Disk{})
		_, err := m.Apply([]consensus.Entry{e})
		must.OK(t, err)
		c.machines = append(c.machines, m)
	}
	return c
}

func (c *scripted) Len() int                      { return len(c.machines) }
func (c *scripted) Backend(int) consensus.Backend { return caughtUp{} }

func (c *scripted) Machine(i int) *consensustest.Machine {
	c.onAccess()
	return c.machines[i]
}

type caughtUp struct{ consensus.Backend }

func (caughtUp) Barrier(context.Context) error { return nil }

// failure records a fatal failure instead of ending the test.
type failure struct {
	testing.TB
	text string
}

func (f *failure) Fatalf(format string, args ...any) { f.text += fmt.Sprintf(format, args...) }

func TestAlikeToleratesATermThatBeginsDuringTheComparison(t *testing.T) {
	command := consensus.Entry{Index: 1, Command: []byte("x")}
	for at, began := 1, true; began; at++ {
		began = false
		c, accesses := newScripted(t, command, command, command), 0
		c.onAccess = func() {
			if accesses++; accesses != at {
				return
			}
			began = true
			for _, m := range c.machines {
				_, err := m.Apply([]consensus.Entry{{Index: 2, Metadata: []byte("term")}})
				must.OK(t, err)
			}
		}
		if records := consensustest.Alike(t, c); len(records) != 1 {
			t.Errorf("a term that begins at access %d: records %v, want one", at, records)
		}
	}
}

func TestAlikeReportsADifference(t *testing.T) {
	for name, entries := range map[string][]consensus.Entry{
		"records":  {{Index: 1, Command: []byte("x")}, {Index: 1, Command: []byte("y")}},
		"metadata": {{Index: 1, Metadata: []byte("x")}, {Index: 1, Metadata: []byte("y")}},
	} {
		f := &failure{TB: t}
		consensustest.Alike(f, newScripted(t, entries[0], entries[0], entries[1]))
		if !strings.Contains(f.text, "members 0 and 2 differ") {
			t.Errorf("different %s: the failure is %q", name, f.text)
		}
	}
}
