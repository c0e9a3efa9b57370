// Package storedirs remembers in which directories an agent has copies, so that an unmounted disk is not mistaken for
// an empty store.
//
// The package opens no store and judges no copy. It does not track single copies or adopted directories: a store lists
// those from the records in its own directory.
package storedirs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// StartsName is the file in which a store other than the log counts the agent's starts.
const StartsName = "starts"

// Tracker is the agent's view of a Ledger.
type Tracker interface {
	// Load must precede the opening of the stores. It calls history only if there is no ledger yet.
	Load(history func() (History, error)) error
	// Check examines the directories again. Calls must not overlap.
	Check()
	// Missing returns the result of the latest Load or Check. It does no I/O.
	Missing() []Missing
}

// History is what an agent's database says about the stores. Releases before 0.9 recorded nothing else.
type History struct {
	// Used names the stores that have had a partition of an existing topic on this node.
	Used []string
	// Moving names the stores with a move whose copy on this node is not settled yet.
	Moving []string
}

// Missing is a directory in which the agent had copies that it cannot list now.
type Missing struct {
	// Store is the store's name, or "" for the log.
	Store string
	Dir   string
	// Configured means that the store is unavailable. Otherwise the directory belongs to an earlier configuration.
	Configured bool

	// returned means that the directory is back, but was missing when the stores were opened.
	returned bool
	// older means that the directory holds an older copy of the store, unless it has returned.
	older      bool
	giveUpFile string
}

// Error describes the problem and the operator's choices.
func (m Missing) Error() string {
	if m.returned {
		return fmt.Sprintf("the directory %s is back, but was missing when the agent started: restart the agent", m.Dir)
	}
	if m.older {
		return fmt.Sprintf("the directory %s is an older copy of the store: mount the newer disk and restart the "+
			"agent; if that disk is lost, give up its writes with %q on that host, and restart the agent",
			m.Dir, cmdline.New("touch", m.giveUpFile))
	}
	restore := "mount its disk"
	if !m.Configured {
		restore = "mount its disk, restore agent.stores and agent.stores_dir,"
	}
	return fmt.Sprintf("the directory %s held copies, and is now missing or empty: %s and restart the agent; if the "+
		"disk is lost, give up all of its copies with %q on that host, and restart the agent",
		m.Dir, restore, cmdline.New("touch", m.giveUpFile))
}

// sighting is the result of examining a store's directory.
type sighting struct {
	// err is nil if the directory contains a store.
	err       error
	starts    uint64
	holdsData bool
}

// examine looks for a store in dir. It reads the store's mark last, so that a concurrent unmount cannot yield a store
// without data.
func examine(store, dir string) (s sighting) {
	places := []string{"active", "staged", "quarantined", "foreign"}
	if store == "" {
		places = []string{"partitions", "staging", "quarantine"}
	}
	for _, name := range places {
		s.holdsData = s.holdsData || mayHaveEntries(filepath.Join(dir, name))
	}
	if store == "" { // the log has no counter, but every release creates this directory
		_, s.err = os.Stat(filepath.Join(dir, places[0]))
		return s
	}
	var text []byte
	text, s.err = os.ReadFile(filepath.Join(dir, StartsName))
	s.starts, _ = strconv.ParseUint(string(text), 10, 64) // the store refuses to open with a damaged counter
	return s
}

func mayHaveEntries(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return !isAbsent(err)
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return !errors.Is(err, io.EOF)
}

func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// parentInode returns zero if the parent of dir cannot be read.
func parentInode(dir string) uint64 {
	var st syscall.Stat_t
	_ = syscall.Stat(filepath.Dir(dir), &st)
	return st.Ino
}
