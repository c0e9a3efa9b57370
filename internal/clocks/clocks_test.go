package clocks

import (
	"strings"
	"testing"
	"time"
)

var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// off returns a current reading of a clock that is ahead by d.
func off(d time.Duration) Reading { return Reading{now.Add(d), now} }

func TestI9AClockNeedsAMajorityOfHosts(t *testing.T) {
	right, tie := Vote{Agreed: off(0)}, Vote{Earliest: off(0), Latest: off(time.Hour)}
	for clocks, want := range map[string]Vote{
		"":                       {},
		"a=1h a=1h":              {Agreed: off(time.Hour)},
		"a=0 a=?":                right,
		"a=? a=0":                right,
		"a=1h a=1h b=0 c=0":      right,
		"a=-1h b=0 c=0":          right,
		"a=-50s b=0 c=50s":       right,
		"a=0 b=0 c=?":            right,
		"a=1h a=1h a=1h b=0":     tie,
		"a=1h b=1h c=0 d=0":      tie,
		"a=1h b=30m c=0":         tie,
		"a=1h a=1h b=?":          {},
		"a=1h b=0 c=?":           {},
		"a=1h b=1h c=0 d=? e=?":  {},
		"a=1h b=-1h c=0 d=0 e=0": right,
		"a=0 b=0 c=dead":         right,
		"a=dead a=0":             right,
		"a=0 b=dead":             {Agreed: off(0), Partial: true},
		"a=1h b=1h c=0 d=dead":   {Agreed: off(time.Hour), Partial: true},
		"a=1h b=0 c=dead":        tie,
		"a=0 b=dead b=?":         {},
	} {
		var ballots []Ballot
		for field := range strings.FieldsSeq(clocks) {
			host, offset, _ := strings.Cut(field, "=")
			b := Ballot{Host: host, Abstains: offset == "dead"}
			if d, err := time.ParseDuration(offset); err == nil {
				taken := now.Add(-time.Duration(len(ballots)) * time.Hour)
				b.Clock = Reading{taken.Add(d), taken}
			}
			ballots = append(ballots, b)
		}
		if got := Count(ballots, now); got != want {
			t.Errorf("%s: %v, want %v", clocks, got, want)
		}
	}
}

func TestI9RecordsExpireByTheEarlierClockAndCarryTheLater(t *testing.T) {
	const h = time.Hour
	tie := Vote{Earliest: off(-h), Latest: off(h)}
	agreed, restarted := Knowledge{}.After(Vote{Agreed: off(0)}), Knowledge{LastAgreed: off(-h)}
	ahead, behind := Vote{Agreed: off(h), Partial: true}, Vote{Agreed: off(-h), Partial: true}
	drift, full := Vote{Agreed: off(Tolerance), Partial: true}, Vote{Agreed: off(h)}
	for name, c := range map[string]struct {
		known               Knowledge
		own, expiry, record time.Duration
		confirmed, disputed bool
	}{
		"right":              {agreed, time.Second, time.Second, time.Second, true, false},
		"ahead":              {agreed, h, 0, h, false, true},
		"behind":             {agreed, -h, -h, 0, false, true},
		"an election":        {agreed.After(Vote{}), 0, 0, 0, true, false},
		"right in a tie":     {agreed.After(tie), 0, 0, 0, false, true},
		"ahead in a tie":     {agreed.After(tie), h, 0, h, false, true},
		"restarted in a tie": {Knowledge{LastAgreed: off(-h / 2)}.After(tie), h, -h / 2, h, false, true},
		"behind in a tie":    {agreed.After(tie), -h, -h, 0, false, true},
		"new in a tie":       {Knowledge{}.After(tie), -h, -h, h, false, true},
		"booted ahead":       {restarted, 9 * h, -h, 9 * h, false, false},
		"booted behind":      {restarted, -9 * h, -9 * h, -h, false, false},
		"one host":           {Knowledge{Alone: true}, h, h, h, false, false},
		"a host has joined":  {Knowledge{Alone: true}.After(tie), h, -h, h, false, true},

		"ahead with a partial majority":      {agreed.After(ahead), h, 0, h, false, true},
		"behind with a partial majority":     {agreed.After(behind), -h, -h, 0, false, true},
		"right against a partial majority":   {agreed.After(ahead).After(ahead), 0, 0, 0, true, false},
		"a partial majority after a tie":     {agreed.After(tie).After(Vote{}).After(ahead), h, 0, h, false, true},
		"a partial majority without a jump":  {agreed.After(tie).After(drift), 0, 0, 0, true, false},
		"a partial majority after a restart": {restarted.After(tie).After(ahead), h, h, h, true, false},
		"a jump with a full majority":        {agreed.After(ahead).After(full), h, h, h, true, false},
	} {
		k, own := c.known, off(c.own)
		expiry, record := k.ExpiryTime(own).Sub(now), k.RecordTime(own).Sub(now)
		if expiry != c.expiry || record != c.record {
			t.Errorf("%s: expires by %s and stamps with %s", name, expiry, record)
		}
		if k.Confirmed(own) != c.confirmed || k.Disputed(own) != c.disputed {
			t.Errorf("%s: confirmed %t, disputed %t", name, k.Confirmed(own), k.Disputed(own))
		}
	}
	if got := (Knowledge{}).ExpiryTime(off(0)); !got.IsZero() {
		t.Errorf("without a second opinion, records expire by %s", got)
	}
}
