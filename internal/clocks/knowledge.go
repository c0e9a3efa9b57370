package clocks

import "time"

// Knowledge is what an agent knows about the cluster's time. Its methods take a current reading of the agent's own
// clock. The zero value knows nothing.
type Knowledge struct {
	// Vote is the last accepted vote since the agent's start. It stays in force without the controllers.
	Vote Vote
	// LastAgreed is the last agreed time. If it dates from before the agent's start, it lags by the agent's downtime.
	LastAgreed Reading
	// AgreedSinceStart means that LastAgreed dates from after the agent's start, and is therefore exact.
	AgreedSinceStart bool
	// Refusing means that the agent has refused the latest decided vote, and keeps Vote and LastAgreed instead.
	Refusing bool
	// Alone means that the cluster had one host when the agent started, so no other clock can contradict the agent's.
	Alone bool
}

// After returns the knowledge after a vote. An undecided vote changes nothing, so an election does not suspend expiry.
//
// Invariant I9: only a majority of all known hosts can make the agreed time jump. Otherwise wrong clocks would win
// while some of the correct hosts are down.
func (k Knowledge) After(v Vote) Knowledge {
	switch {
	case v.Partial && k.AgreedSinceStart && !Agree(v.Agreed.Wall, k.LastAgreed.At(v.Agreed.Taken)):
		k.Refusing = true
	case v.Agreed.Known():
		return Knowledge{Vote: v, LastAgreed: v.Agreed, AgreedSinceStart: true}
	case v.Tied():
		return Knowledge{Vote: v, LastAgreed: k.LastAgreed, AgreedSinceStart: k.AgreedSinceStart}
	}
	return k
}

// Confirmed reports whether most hosts agree with the agent's clock.
func (k Knowledge) Confirmed(own Reading) bool {
	return k.Vote.Agreed.Known() && Agree(own.Wall, k.Vote.Agreed.At(own.Taken))
}

// Disputed reports whether a vote has been decided, and does not confirm the agent's clock.
func (k Knowledge) Disputed(own Reading) bool {
	return k.Vote.Tied() || k.Vote.Agreed.Known() && !k.Confirmed(own)
}

// ExpiryTime returns the time by which a record may count as expired: the earlier one if clocks disagree.
//
// Invariant I9: without any second opinion the result is the zero time, by which no record has expired.
func (k Knowledge) ExpiryTime(own Reading) time.Time {
	// The earliest clock of a tie is the last resort, because it would let the disk fill up if it is the wrong one.
	other := k.LastAgreed.At(own.Taken)
	if !k.LastAgreed.Known() {
		other = k.Vote.Earliest.At(own.Taken)
	}
	if k.Alone || own.Wall.Sub(other) <= Tolerance {
		return own.Wall
	}
	return other
}

// RecordTime returns the time of a new record: the later one if clocks disagree.
//
// Invariant I9: a record from a clock that is behind would expire early by every correct clock.
func (k Knowledge) RecordTime(own Reading) time.Time {
	// The latest clock of a tie is the last resort, because it would delay expiry if it is the wrong one.
	other := k.LastAgreed.At(own.Taken)
	if !k.LastAgreed.Known() {
		other = k.Vote.Latest.At(own.Taken)
	}
	if k.Alone || other.Sub(own.Wall) <= Tolerance {
		return own.Wall
	}
	return other
}
