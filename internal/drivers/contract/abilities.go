package contract

import "github.com/naradctl/naradctl-plane/driver"

// Abilities is everything that a driver can do beyond driver.Driver. An interface that it lacks is nil.
type Abilities struct {
	Prober      driver.Prober
	Preflighter driver.Preflighter
	Replicator  driver.Replicator
	Auditor     driver.Auditor
	// Hooks is never nil.
	Hooks  Hooks
	Extras Extras
}

// Resolve finds the abilities of any driver. Call it once per driver.
func Resolve(d driver.Driver) Abilities {
	a := Abilities{Hooks: HooksOf(d)}
	a.Extras = a.Hooks.Extras()
	a.Prober, _ = d.(driver.Prober)
	a.Preflighter, _ = d.(driver.Preflighter)
	a.Replicator, _ = d.(driver.Replicator)
	a.Auditor, _ = d.(driver.Auditor)
	return a
}

// HooksOf returns the hooks of any driver. Those of a driver that is not built in do nothing.
func HooksOf(d driver.Driver) Hooks {
	if builtin, ok := d.(Hooks); ok {
		return builtin
	}
	return external{d}
}
