package contract

// Relocation is evidence that a database has left its partition's directory, whose files may therefore be outdated.
type Relocation struct {
	// Dir is the other directory. It is empty if there is no evidence.
	Dir string
	// Evidence is a clause that names Dir.
	Evidence string
	Kind     RelocationKind
}

// RelocationKind tells what a Relocation has shown.
type RelocationKind int

const (
	// NotRelocated means that no server runs in the partition's directory, and that nothing points to another one.
	NotRelocated RelocationKind = iota
	// InPlace means that the server runs in the partition's directory.
	InPlace
	// Unproven means that Dir may not hold the database, as when an unrelated server of the same kind has its address.
	// An operator's restart overrides it.
	Unproven
	// Reconfigured means that the database's unit or configuration names Dir.
	Reconfigured
	// RunsElsewhere means that the database runs in Dir, so that Dir may hold writes even after the server has stopped.
	RunsElsewhere
	// SavesElsewhere is RunsElsewhere for a process that the driver still manages, because it has not restarted.
	SavesElsewhere
)
