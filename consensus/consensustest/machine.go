package consensustest

import (
	"bytes"
	"crypto/sha256"
	"encoding/gob"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
)

// Record is one applied command.
type Record struct {
	Index   uint64
	Command string
}

type state struct {
	Applied  uint64
	Metadata []byte
	Records  []Record
}

// copy shares the records, which is safe because they are append-only.
func (s state) copy() state {
	s.Records = slices.Clip(s.Records)
	return s
}

// Disk holds the state that survives the crash of a Machine. The zero value is an empty disk. Safe for concurrent use.
type Disk struct {
	path string // set by OpenDisk
	mu   struct {
		sync.Mutex
		state
	}
}

// Clone returns an in-memory copy of the disk.
func (d *Disk) Clone() *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := &Disk{}
	out.mu.state = d.mu.copy()
	return out
}

// set makes s durable.
func (d *Disk) set(s state) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.state = s.copy()
	if d.path == "" {
		return nil
	}
	return s.writeFile(d.path)
}

// Machine is a state machine over a Disk. The state is flushed every FlushEvery entries, so a crash usually loses some
// applied entries, which the backend must replay.
type Machine struct {
	// FlushEvery is at least 1; set before use.
	FlushEvery uint64

	disk *Disk
	mu   struct {
		sync.Mutex
		state
		durable  uint64
		fail     error
		gate     chan struct{}
		restores int
		closed   bool
	}
}

var _ consensus.StateMachine = (*Machine)(nil)

// Open returns a machine with what the disk holds.
func Open(disk *Disk) *Machine {
	m := &Machine{FlushEvery: 16, disk: disk}
	m.mu.state = disk.Clone().mu.state
	m.mu.durable = m.mu.Applied
	return m
}

// Abandon makes the machine lose its disk, like a killed process: nothing it does later is durable.
func (m *Machine) Abandon() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.closed = true
}

// FailNext makes the next Apply return err.
func (m *Machine) FailNext(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.fail = err
}

// Hold makes Apply wait until release is called.
func (m *Machine) Hold() (release func()) {
	gate := make(chan struct{})
	m.mu.Lock()
	m.mu.gate = gate
	m.mu.Unlock()
	return sync.OnceFunc(func() {
		m.mu.Lock()
		m.mu.gate = nil
		m.mu.Unlock()
		close(gate)
	})
}

// Records returns all applied commands in order. The caller must not modify them.
func (m *Machine) Records() []Record {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clip(m.mu.Records)
}

// Count is how often command was applied.
func (m *Machine) Count(command string) (n int) {
	for _, r := range m.Records() {
		if r.Command == command {
			n++
		}
	}
	return n
}

// Restores is how many snapshots were restored.
func (m *Machine) Restores() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.restores
}

// Apply implements consensus.StateMachine. A command's result is the number of commands applied so far.
func (m *Machine) Apply(entries []consensus.Entry) ([]any, error) {
	m.mu.Lock()
	gate := m.mu.gate
	m.mu.Unlock()
	if gate != nil {
		<-gate
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.mu.fail; err != nil {
		m.mu.fail = nil
		return nil, err
	}
	results := make([]any, len(entries))
	for i, e := range entries {
		if e.Index != m.mu.Applied+1 {
			return nil, fmt.Errorf("entry %d was applied after %d", e.Index, m.mu.Applied)
		}
		if e.Command != nil && e.Metadata != nil {
			return nil, fmt.Errorf("entry %d has a command and metadata", e.Index)
		}
		m.mu.Applied = e.Index
		if e.Metadata != nil {
			m.mu.Metadata = slices.Clone(e.Metadata)
		}
		if e.Command != nil {
			m.mu.Records = append(m.mu.Records, Record{e.Index, string(e.Command)})
			results[i] = len(m.mu.Records)
		}
	}
	if m.mu.Applied-m.mu.durable >= m.FlushEvery {
		return results, m.flush()
	}
	return results, nil
}

func (m *Machine) flush() error {
	if m.mu.closed {
		return nil
	}
	if err := m.disk.set(m.mu.state); err != nil {
		return err
	}
	m.mu.durable = m.mu.Applied
	return nil
}

// Flush implements consensus.StateMachine.
func (m *Machine) Flush() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.flush()
}

// AppliedIndex implements consensus.StateMachine.
func (m *Machine) AppliedIndex() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.Applied
}

// DurableIndex implements consensus.StateMachine.
func (m *Machine) DurableIndex() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.durable
}

// Metadata implements consensus.StateMachine.
func (m *Machine) Metadata() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.Metadata
}

type snapshot struct{ state }

// Snapshot implements consensus.StateMachine.
func (m *Machine) Snapshot() (consensus.Snapshot, error) { return &snapshot{m.sample()}, nil }

// sample returns the whole state at one instant.
func (m *Machine) sample() state {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.copy()
}

// Hash returns a hash of the whole state, including the backend's metadata.
func (m *Machine) Hash(t testing.TB) [sha256.Size]byte {
	t.Helper()
	s, err := m.Snapshot()
	h := sha256.New()
	if err == nil {
		_, err = s.WriteTo(h)
	}
	if err != nil {
		t.Errorf("hash the state: %v", err)
	}
	return [sha256.Size]byte(h.Sum(nil))
}

func (s *snapshot) Index() uint64    { return s.Applied }
func (s *snapshot) Metadata() []byte { return s.state.Metadata }
func (s *snapshot) Close() error     { return nil }

// WriteTo encodes the snapshot in the format that Machine.Restore reads.
func (s *snapshot) WriteTo(w io.Writer) (int64, error) {
	var b bytes.Buffer
	if err := gob.NewEncoder(&b).Encode(s.state); err != nil {
		return 0, err
	}
	return b.WriteTo(w)
}

// Restore implements consensus.StateMachine.
func (m *Machine) Restore(r io.Reader) error {
	var s state
	if err := gob.NewDecoder(r).Decode(&s); err != nil {
		return fmt.Errorf("read a snapshot: %w", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.state = s
	m.mu.restores++
	return m.flush()
}
