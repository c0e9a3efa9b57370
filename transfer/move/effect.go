package move

// Effect is what the shell has to do. What it needs for it is in the state that Step returned with it.
type Effect uint8

const (
	// Save journals the state, synced, before the effects after it.
	Save Effect = iota + 1
	// Wait asks for Ticked at RetryAt; it replaces an earlier Wait.
	Wait
	// Work does what the phase says. It ends in exactly one event, the phase's own or Failed, and never are two in
	// flight together.
	Work
	// Interrupt ends the work in flight, if it can be ended; its event comes all the same.
	Interrupt
	// Forget removes the state from the journal; the move is done.
	Forget
)

func (e Effect) String() string {
	return [...]string{"none", "save", "wait", "work", "interrupt", "forget"}[e]
}
