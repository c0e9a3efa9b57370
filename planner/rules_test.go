package planner

import "testing"

func TestHeldPartitionsAreLeftAlone(t *testing.T) {
	v := View{Nodes: parseNodes(t, "a draining\nb\nc\nd dead"), Partitions: parsePartitions(t, "1: a b>a b>d b b")}
	for i := range v.Partitions {
		v.Partitions[i].Held = true
	}
	if got := formatResult(Plan(v, Limits{})); got != "nothing to do\n" {
		t.Error(got)
	}
}

func TestMoveThatLosesItsTargetOutsideTheWindowIsCancelled(t *testing.T) {
	v := View{Nodes: parseNodes(t, "a\nb dead\nc"), Partitions: parsePartitions(t, "1: a>b a")}
	for closed, want := range map[bool]NodeID{false: "c", true: ""} {
		if r := Plan(v, Limits{WindowClosed: closed}); len(r.Moves) != 1 || r.Moves[0].To != want {
			t.Errorf("closed %t: %s", closed, formatResult(r))
		}
	}
}

func TestCompensatingMoveWaitsForTheSeparatingMove(t *testing.T) {
	// The move of topic 4 occupies the only outbound slot of a.
	v := View{Nodes: parseNodes(t, "a\nb"), Partitions: parsePartitions(t, "1: a\n2 parent=1: a\n3: b\n4: a>b")}
	v.Partitions[1].Follows = true
	if r := Plan(v, Limits{MaxPerNode: 1}); len(r.Moves) != 0 || r.Waiting != 2 {
		t.Error(formatResult(r))
	}
	want := "2/0: a -> b (separate: follower and parent share node a)\n" +
		"3/0: b -> a (separate: keeps nodes balanced while a follower is separated from its parent)\n"
	if got := formatResult(Plan(v, Limits{})); got != want {
		t.Error(got)
	}
}

func TestPartitionThatStaysOnAnOverloadedNodeIsExplained(t *testing.T) {
	v := View{Nodes: parseNodes(t, "a\nb"), Partitions: parsePartitions(t, "1: a a a a")}
	stay := 0
	for _, p := range v.Partitions {
		if e, _ := Explain(v, Limits{}, p.ID); e.Placement == Settled {
			stay++
			if want := "a holds 4 and its share is 2, but other partitions were chosen to move"; e.Why != want {
				t.Errorf("%s: %s", p.ID, e.Why)
			}
		}
	}
	if stay != 2 {
		t.Errorf("%d partitions stay", stay)
	}
}
