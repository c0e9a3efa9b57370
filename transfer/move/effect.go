package move

// Effect is an action for the shell to perform, using the state that Step returned with it.
type Effect uint8

const (
	// Save writes the state durably to the journal before the following effects run.
	Save Effect = iota + 1
	// Wait schedules a Ticked event at RetryAt. It replaces any earlier Wait.
	Wait
	// Work starts the current phase's work. It results in exactly one event: the phase's result or Failed. At most one
	// Work is in flight.
	Work
	// Interrupt cancels the work in flight. Its result is still delivered.
	Interrupt
	// Forget removes the finished move from the journal.
	Forget
)

func (e Effect) String() string {
	return [...]string{"none", "save", "wait", "work", "interrupt", "forget"}[e]
}
