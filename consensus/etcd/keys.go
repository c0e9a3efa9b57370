package etcd

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// format is the version of the layout under the prefix, which keyspace and record describe.
const format = 1

// maxValue bounds a value, and therefore a request. By default etcd rejects requests above 1.5 MiB, and large ones
// delay other clients.
const maxValue = 512 << 10

// keyspace builds the keys under a prefix. controllers/ and election/ sort next to each other, so that one watch covers
// both.
//
//	cluster            clusterRecord: the cluster that owns the prefix
//	controllers/NAME   controllerRecord
//	election/LEASE     the ID of a live controller; the oldest key leads
//	head               index of the log's last entry
//	log/INDEX          a record, by the index of its last entry
//	parts/INDEX/…      the chunks of a command that exceeds maxValue
//	state              stateRecord: the newest snapshot
//	state/INDEX-…/…    the chunks of a snapshot
type keyspace string

func (k keyspace) cluster() string     { return string(k) + "/cluster" }
func (k keyspace) controllers() string { return string(k) + "/controllers/" }
func (k keyspace) election() string    { return string(k) + "/election/" }
func (k keyspace) candidate(id clientv3.LeaseID) string {
	return fmt.Sprintf("%s%x", k.election(), int64(id))
}
func (k keyspace) head() string              { return string(k) + "/head" }
func (k keyspace) log() string               { return string(k) + "/log/" }
func (k keyspace) record(last uint64) string { return k.log() + formatIndex(last) }
func (k keyspace) parts() string             { return string(k) + "/parts/" }
func (k keyspace) partsOf(last, term uint64) string {
	return fmt.Sprintf("%s%s-%016x/", k.parts(), formatIndex(last), term)
}
func (k keyspace) state() string { return string(k) + "/state" }
func (k keyspace) stateParts(index, term uint64) string {
	return fmt.Sprintf("%s/%s-%016x/", k.state(), formatIndex(index), term)
}

// formatIndex pads i so that keys sort in numeric order.
func formatIndex(i uint64) string { return fmt.Sprintf("%020d", i) }

func parseIndex(b []byte) (uint64, error) {
	i, err := strconv.ParseUint(string(b), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("invalid index %q: %w", b, err)
	}
	return i, nil
}

// clusterRecord identifies the cluster that owns the prefix.
type clusterRecord struct {
	Format int    `json:"format"`
	ID     string `json:"id"`
	// Controllers is the highest controller ID assigned so far.
	Controllers uint64 `json:"controllers"`
}

// controllerRecord describes a registered controller. It persists while the controller is down.
type controllerRecord struct {
	ID      uint64 `json:"id"`
	Address string `json:"address"`
	StoreID string `json:"store_id"`
	// Applied is the controller's applied index as of its last report.
	Applied uint64 `json:"applied"`
	// Slow means that the controller was slow to apply the log shortly before its last report.
	Slow bool `json:"slow,omitempty"`
	// Stalled means that the controller has stopped applying the log.
	Stalled bool `json:"stalled,omitempty"`
}

// stateRecord describes a snapshot of the state machine, whose data is stored in chunks under Key.
type stateRecord struct {
	Index uint64 `json:"index"`
	Key   string `json:"key"` // prefix of the chunks' keys
	Parts int    `json:"parts"`
	Bytes int64  `json:"bytes"`
	Hash  uint64 `json:"hash,string"` // XXH3-64 of the stream
	// Before is the prefix of the previous snapshot, which is retained for controllers that are still reading it.
	Before string `json:"before,omitempty"`
}

// record is the unit that a transaction appends to the log. A batch of commands takes one index per command. The empty
// record at the start of a term takes one index.
type record struct {
	// term is the fencing token: the creation revision of the leader's election key.
	term  uint64
	first uint64
	// commands is empty in the record that starts a term.
	commands [][]byte
	// parts, if not zero, is the number of chunks that hold the record's single large command. commands is then empty.
	parts int
}

func (r record) last() uint64 { return r.first + uint64(max(len(r.commands), 1)) - 1 }

func (r record) encode() []byte {
	b := []byte{format}
	b = binary.AppendUvarint(b, r.term)
	b = binary.AppendUvarint(b, r.first)
	b = binary.AppendUvarint(b, uint64(r.parts))
	b = binary.AppendUvarint(b, uint64(len(r.commands)))
	for _, c := range r.commands {
		b = append(binary.AppendUvarint(b, uint64(len(c))), c...)
	}
	return b
}

func decodeRecord(b []byte) (r record, err error) {
	if len(b) == 0 || b[0] != format {
		return r, errors.New("unknown record format")
	}
	b = b[1:]
	number := func() uint64 {
		n, size := binary.Uvarint(b)
		if size <= 0 {
			err = errors.New("truncated record")
			return 0
		}
		b = b[size:]
		return n
	}
	r.term, r.first = number(), number()
	parts, n := number(), number()
	if err == nil && (r.term == 0 || r.first == 0 || parts > maxParts || n > uint64(len(b)) || parts > 0 && n > 0) {
		err = errors.New("invalid record header")
	}
	if err != nil {
		return record{}, err
	}
	r.parts = int(parts)
	for range n {
		size := number()
		if err != nil || size > uint64(len(b)) {
			return record{}, errors.New("truncated record")
		}
		r.commands = append(r.commands, b[:size:size])
		b = b[size:]
	}
	if len(b) > 0 {
		return record{}, errors.New("trailing bytes after the record")
	}
	return r, nil
}
