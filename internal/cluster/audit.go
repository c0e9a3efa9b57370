package cluster

// AuditState is the progress of the comparison between a move's source copy and what arrived. Its values are stored.
type AuditState uint8

const (
	// AuditNone means that the move is not audited. The source's copy is reclaimed without one.
	AuditNone AuditState = iota
	// AuditPending means that the audit has not ended.
	AuditPending
	// AuditPassed means that everything arrived intact.
	AuditPassed
	// AuditRepaired means that the audit passed after damage was repaired from the source's copy.
	AuditRepaired
	// AuditFailed means that the copies differ, or that the comparison has become impossible.
	AuditFailed
)

// Passed reports whether the audit has proven the source's copy redundant.
func (s AuditState) Passed() bool { return s == AuditPassed || s == AuditRepaired }

// Open reports whether the audit forbids the automatic deletion of the source's copy.
func (s AuditState) Open() bool { return s != AuditNone && !s.Passed() }

func (s AuditState) String() string {
	switch s {
	case AuditNone:
		return "not audited"
	case AuditPending:
		return "pending"
	case AuditPassed:
		return "passed"
	case AuditRepaired:
		return "repaired"
	}
	return "failed"
}

// MaxAuditDetail limits Audit.Detail, in bytes.
const MaxAuditDetail = 1024

// Audit is the result of a move's audit.
type Audit struct {
	State AuditState
	// Detail names the files that differ or were repaired, or states why the move is not audited.
	Detail string
}
