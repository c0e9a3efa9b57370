package partitionlog

import (
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestI4ArrivedGroupsLieBetweenTheSourcesReadings(t *testing.T) {
	at := func(offset cluster.Offset, acked ...cluster.Offset) map[string]cursor {
		c := cursor{Offset: offset}
		for _, o := range acked {
			c.Acked = c.Acked.Add(o)
		}
		return map[string]cursor{"g": c}
	}
	for name, c := range map[string]struct {
		frozen, closed, arrived map[string]cursor
		want                    string
	}{
		"equal":                     {at(5, 7), at(5, 7), at(5, 7), ""},
		"commits during the freeze": {at(5, 7), at(9, 11), at(6, 7, 11), ""},
		"created during the freeze": {nil, at(3), nil, ""},
		"deleted during the freeze": {at(5), nil, at(5), "has deleted it"},
		"deleted during the copy":   {nil, nil, at(5), "has deleted it"},
		"highest range dropped":     {at(5, 9), at(5, 7), at(5, 9), ""},
		"ahead":                     {at(5), at(6), at(7), "past record 6"},
		"wider acknowledgement":     {at(5, 7), at(5, 7), at(5, 7, 8), "past record 8"},
		"fills a gap":               {at(5, 9), at(6, 9), at(5, 7, 9), "past record 7"},
		"behind":                    {at(5), at(6), at(4), "offset 4 instead of 5"},
		"lost acknowledgement":      {at(5, 7), at(5, 7), at(5), "acknowledgement of record 7"},
		"lost":                      {at(5), at(5), nil, "missing"},
	} {
		found, skipping := compareGroups(c.frozen, c.closed, c.arrived)
		if (len(found) > 0) != (c.want != "") || c.want != "" && !strings.Contains(found[0].Detail, c.want) {
			t.Errorf("%s: found %v, want %q", name, found, c.want)
		}
		if skips := strings.HasPrefix(c.want, "past"); skips != (len(skipping) > 0) ||
			skips && skipping[0].Offset != c.closed["g"].Offset {
			t.Errorf("%s: would reset %v", name, skipping)
		}
	}
}

func TestGroupsDoNotAgeInAMove(t *testing.T) {
	const elapsed = 10 * time.Minute
	idle := func(d time.Duration) *groupSnapshot { return &groupSnapshot{Idle: map[string]time.Duration{"g": d}} }
	for name, c := range map[string]struct {
		frozen, arrived *groupSnapshot
		aged            bool
	}{
		"equal":                  {idle(time.Hour), idle(time.Hour), false},
		"long freeze":            {idle(time.Hour), idle(time.Hour + elapsed + time.Minute), false},
		"used during the freeze": {idle(time.Hour), &groupSnapshot{}, false},
		"older":                  {idle(time.Hour), idle(2 * time.Hour), true},
		"was not idle":           {&groupSnapshot{}, idle(time.Hour), true},
	} {
		if found := compareIdle(c.frozen, c.arrived, elapsed); (len(found) > 0) != c.aged {
			t.Errorf("%s: found %v", name, found)
		}
	}
}

// A promoted log whose first records have expired may move again before its state file is rewritten.
func TestNoteOfAPromotionArrivesAtTheLogStart(t *testing.T) {
	note := divergence{history: 69, at: 107}
	source := cursorsOf(&state{LogStart: 40, Groups: addDivergence(nil, note)})
	for offset, want := range map[cluster.Offset]int{40: 0, 41: 1} {
		found, _ := compareGroups(source, source, map[string]cursor{note.String(): {Offset: offset}})
		if len(found) != want {
			t.Errorf("arrived at %d: found %v", offset, found)
		}
	}
}
