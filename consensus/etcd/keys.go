package etcd

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// format is the version of everything under the prefix. Version 1: as keyspace and record say.
const format = 1

// maxValue bounds a value, and so a request: etcd refuses requests above 1.5 MiB unless told otherwise, and large ones
// hold up others'.
const maxValue = 512 << 10

// keyspace names the keys under a prefix. The ranges of elections and of controllers are neighbours, for one watch of
// both.
//
//	cluster            clusterRecord: whose prefix it is
//	controllers/NAME   controllerRecord
//	election/LEASE     a controller that lives, by its number; the oldest key leads
//	head               index of the log's last entry
//	log/INDEX          a record, by the index of its last entry
//	parts/INDEX/…      the values of a command that is too long for one
//	state              stateRecord: the newest snapshot
//	state/INDEX-…/…    the values of a snapshot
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

// formatIndex keeps the order of numbers in the order of keys.
func formatIndex(i uint64) string { return fmt.Sprintf("%020d", i) }

func parseIndex(b []byte) (uint64, error) {
	i, err := strconv.ParseUint(string(b), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("invalid index %q: %w", b, err)
	}
	return i, nil
}

// clusterRecord says whose the prefix is.
type clusterRecord struct {
	Format int    `json:"format"`
	ID     string `json:"id"`
	// Controllers is the highest number that a controller was given.
	Controllers uint64 `json:"controllers"`
}

// controllerRecord is a controller that has been here. It stays while the controller is away.
type controllerRecord struct {
	ID      uint64 `json:"id"`
	Address string `json:"address"`
	StoreID string `json:"store_id"`
	// Applied is up to which index it has the log, as of a moment ago.
	Applied uint64 `json:"applied"`
}

// stateRecord is a snapshot of the state machine, whose stream is in values of their own.
type stateRecord struct {
	Index uint64 `json:"index"`
	Key   string `json:"key"` // prefix of the values
	Parts int    `json:"parts"`
	Bytes int64  `json:"bytes"`
	Hash  uint64 `json:"hash,string"` // XXH3-64 of the stream
	// Before is the prefix of the snapshot before this one. It stays for those who read it.
	Before string `json:"before,omitempty"`
}

// record is what one transaction adds to the log: the beginning of a term, or commands. It takes as many indexes as it
// has commands, and one as a beginning.
type record struct {
	// term is the fencing token: the revision at which the leader's key was made.
	term  uint64
	first uint64
	// commands are empty in a beginning.
	commands [][]byte
	// parts, when not zero, is how many values the one command is in; commands is empty then, too.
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
