package main

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

const (
	topic = "orders"
	group = "before"
	// backupFile is in the archive, beside the daemons' directories.
	backupFile = "backup"
)

// Set describes the content of a golden set.
type Set struct {
	// Formats holds the version's value of each constant in the package's Formats list.
	Formats map[string]string `json:"formats"`
	// DatabaseForm is Pebble's format version.
	DatabaseForm string `json:"database_form"`
	// Revision and StateHash are the controllers' when they were killed.
	Revision  uint64 `json:"revision"`
	StateHash string `json:"state_hash"`
	// Acknowledged is the number of acknowledged records. They are numbered from 0.
	Acknowledged uint64 `json:"acknowledged"`
	// Partitions are those of the topic.
	Partitions []Partition `json:"partitions"`
	// Etcd is set if the controllers' log is in etcd.
	Etcd bool `json:"etcd,omitempty"`
	// TenantOwners are the owners of the directory store's partitions once their moves have finished. A set that has
	// them also has a following topic and grants.
	TenantOwners []string `json:"tenant_owners,omitempty"`
}

// Partition is one partition of a set.
type Partition struct {
	// Story describes the partition's state at the kill.
	Story string `json:"story"`
	Owner string `json:"owner"`
	// Target is the destination of its move in flight, if any.
	Target string `json:"target,omitempty"`
	// Committed is the group's offset.
	Committed uint64 `json:"committed"`
	// Ahead is set if the last of Records was acknowledged too, and the version stores such acknowledgements.
	Ahead bool `json:"ahead,omitempty"`
	// Records are the numbers of the records at offsets 0, 1 and so on.
	Records []uint64 `json:"records"`
}

// Names returns the sets in a directory, by name.
func Names(dir string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.json"))
	for i, f := range files {
		files[i] = strings.TrimSuffix(filepath.Base(f), ".json")
	}
	return files, err
}

// Read reads a set's description.
func Read(dir, name string) (*Set, error) {
	b, err := os.ReadFile(filepath.Join(dir, name+".json"))
	if err != nil {
		return nil, err
	}
	s := &Set{}
	return s, json.Unmarshal(b, s)
}

func (s *Set) write(dir, name string) error {
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	// One line per partition keeps the file reviewable.
	text := strings.NewReplacer(`{"story"`, "\n{\"story\"", `,"revision"`, ",\n\"revision\"").Replace(string(b))
	return os.WriteFile(filepath.Join(dir, name+".json"), []byte(text+"\n"), 0o644)
}

// place gives each daemon its address. The last digit of its name is that of its host.
func place(name string) (harness.Placement, error) {
	port := 7400
	if strings.HasPrefix(name, "agent") {
		port = 7500
	}
	address := fmt.Sprintf("127.0.17.%s:%d", name[len(name)-1:], port)
	return harness.Placement{Listen: address, Advertise: address}, nil
}

// reserve waits until no other process has a set open.
func reserve() (release func() error, err error) {
	f, err := os.OpenFile(filepath.Join(os.TempDir(), "naradctl-plane-golden.lock"), os.O_CREATE|os.O_RDWR, 0o666)
	if err != nil {
		return nil, err
	}
	return f.Close, unix.Flock(int(f.Fd()), unix.LOCK_EX)
}

// number returns the sequence number in a record's value.
func number(value []byte) uint64 {
	if len(value) < 12 {
		return ^uint64(0)
	}
	return binary.BigEndian.Uint64(value[4:])
}

// databaseForm returns the Pebble format version that all daemons' databases share.
func databaseForm(dir string) (string, error) {
	form := ""
	for _, pattern := range []string{"ctl-*/state/*/marker.format-version.*",
		"agent-*/agentdb/marker.format-version.*"} {
		files, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil || len(files) != 3 {
			return "", errors.Join(err, fmt.Errorf("%s: want one of each daemon, found %v", pattern, files))
		}
		for _, f := range files {
			ext := strings.TrimPrefix(filepath.Ext(f), ".")
			if form != "" && ext != form {
				return "", fmt.Errorf("%s has form %s, others have %s", f, ext, form)
			}
			form = ext
		}
	}
	return form, nil
}
