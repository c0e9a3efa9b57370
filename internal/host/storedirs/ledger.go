package storedirs

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
)

// ledgerName is the ledger's file in the data directory.
const ledgerName = "store-ledger.json"

// record is the durable part of an entry.
type record struct {
	Store string `json:"store"`
	Dir   string `json:"dir"`
	// Used is set before the first copy is created, and cleared once the store has been seen without data.
	Used bool `json:"used,omitempty"`
	// Starts is the highest start counter that the directory has had.
	Starts uint64 `json:"starts,omitempty"`
	// Parent is the inode of the directory's parent when the store was last opened.
	Parent uint64 `json:"parent,omitempty"`
}

// lacks reports whether a directory is not the store that r describes. A store with an older counter is what an earlier
// start, or a copy to a larger disk, has left underneath the mount point.
func (r record) lacks(s sighting) bool {
	damaged := s.starts == 0 && s.holdsData // the store reports that itself
	return s.err != nil || s.starts < r.Starts && !damaged
}

// removed reports whether the directory was deleted or renamed. An unmount would leave the mount point, or change the
// parent.
func (r record) removed() bool {
	_, err := os.Lstat(r.Dir)
	return isAbsent(err) && r.Parent != 0 && r.Parent == parentInode(r.Dir)
}

type entry struct {
	record
	configured bool
	// closed means that this process must not open the store.
	closed bool
	// emptyChecks counts the checks that have found no data since the last Use.
	emptyChecks int
}

// Ledger lists the directories of an agent's stores. Set the exported fields, and call Load. After that, the methods
// are safe for concurrent use.
type Ledger struct {
	// DataDir is the absolute path of the agent's data directory.
	DataDir string
	// Configured maps each store's name to its possible directories. The first one that exists or had copies is chosen,
	// and otherwise the last. The log's name is "".
	Configured map[string][]string
	// Former returns the directories that earlier releases may have used. Each has its store's name.
	Former func() ([]string, error)
	Log    *zap.Logger

	// entries is fixed after Load. mu guards saved, and the fields Used, Starts, Parent and emptyChecks.
	entries []*entry
	mu      sync.Mutex
	saved   []record
	failing bool
	missing atomic.Value // []Missing
}

var _ Tracker = (*Ledger)(nil)

// Load implements Tracker. It decides which stores stay closed.
func (l *Ledger) Load(history func() (History, error)) error {
	path := filepath.Join(l.DataDir, ledgerName)
	text, err := os.ReadFile(path)
	var records []record
	if err == nil {
		err = json.Unmarshal(text, &records)
		l.saved = records
	} else if errors.Is(err, fs.ErrNotExist) {
		records, err = l.infer(history)
	}
	if err != nil {
		return fmt.Errorf("load %s (if it is damaged, mount all disks and delete it): %w", path, err)
	}
	for _, r := range records {
		if r.Store == "" {
			r.Dir = l.Configured[""][0] // the data directory may have moved
		}
		l.entries = append(l.entries, &entry{record: r})
	}
	for _, store := range slices.Sorted(maps.Keys(l.Configured)) {
		l.choose(store).configured = true
	}
	if err := l.giveUp(); err != nil {
		return err
	}
	l.closeMissing()
	l.check(false)
	return nil
}

// choose returns the entry of a configured store's directory, which it adds if necessary.
func (l *Ledger) choose(store string) *entry {
	var dir string
	var known int
	for _, dir = range l.Configured[store] {
		known = slices.IndexFunc(l.entries, func(e *entry) bool { return e.Dir == dir })
		if _, err := os.Stat(dir); !isAbsent(err) || known >= 0 && l.entries[known].Used {
			break
		}
	}
	if known >= 0 {
		return l.entries[known]
	}
	// A new path that already has the store's counter is where an operator has moved the store.
	if s := examine(store, dir); s.err == nil {
		moved := func(e *entry) bool { return e.Store == store && e.Starts <= s.starts }
		l.entries = slices.DeleteFunc(l.entries, moved)
	}
	e := &entry{record: record{Store: store, Dir: dir}}
	l.entries = append(l.entries, e)
	return e
}

func (l *Ledger) giveUpFile(store string) string {
	if store == "" {
		return filepath.Join(l.DataDir, "give-up-log")
	}
	return filepath.Join(l.DataDir, "give-up-store-"+store)
}

// giveUp forgets the copies in the missing directories that an operator has given up. It removes each request, even
// one that was unnecessary, so that the request cannot apply to a later loss.
func (l *Ledger) giveUp() error {
	requests := map[string]bool{}
	for _, e := range l.entries {
		file := l.giveUpFile(e.Store)
		if _, err := os.Lstat(file); err != nil {
			continue
		}
		requests[file] = true
		if e.Used && e.lacks(examine(e.Store, e.Dir)) {
			e.Used = false
			l.Log.Warn("an operator has given up the copies in a missing directory", zap.String("directory", e.Dir))
		}
	}
	for file := range requests {
		l.save()
		if err := cmp.Or(os.Remove(file), atomicfile.SyncDir(l.DataDir)); err != nil {
			return fmt.Errorf("remove the request to give up a store: %w", err)
		}
	}
	return nil
}

// closeMissing closes the stores that have lost their copies. It also closes the absent stores beside them, whose new
// copies the returning disk would hide.
func (l *Ledger) closeMissing() {
	unmounted := map[string]bool{}
	for _, e := range l.entries {
		s := examine(e.Store, e.Dir)
		// Wrong permissions fail the start, with advice of their own.
		e.closed = e.configured && e.Used && e.lacks(s) && !errors.Is(s.err, fs.ErrPermission)
		if e.closed && e.Store != "" && (e.Parent == 0 || e.Parent != parentInode(e.Dir)) {
			unmounted[filepath.Dir(e.Dir)] = true
		}
	}
	for _, e := range l.entries {
		if e.configured && unmounted[filepath.Dir(e.Dir)] && e.lacks(examine(e.Store, e.Dir)) {
			e.closed = true
		}
	}
}

func (l *Ledger) entryOf(store string) *entry {
	return l.entries[slices.IndexFunc(l.entries, func(e *entry) bool { return e.configured && e.Store == store })]
}

// Dir returns the directory of a configured store, and whether the caller may create and open the store.
func (l *Ledger) Dir(store string) (dir string, mayOpen bool) {
	e := l.entryOf(store)
	return e.Dir, !e.closed
}

// Started records a store's new start counter, and returns the value to use. On a replaced disk, the count continues
// from the old disk's, because a driver that has kept running rejects calls with lower numbers.
func (l *Ledger) Started(store string, starts uint64) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entryOf(store)
	if starts <= e.Starts {
		starts = e.Starts + 1
		err := atomicfile.ReplaceState(filepath.Join(e.Dir, StartsName), strconv.AppendUint(nil, starts, 10))
		if err != nil {
			return 0, err
		}
	}
	e.Starts, e.Parent = starts, parentInode(e.Dir)
	l.save()
	return starts, nil
}

// RaiseStarts durably sets a store's start counter to the higher value that the store's driver requires.
func (l *Ledger) RaiseStarts(store string, starts uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entryOf(store)
	err := atomicfile.ReplaceState(filepath.Join(e.Dir, StartsName), strconv.AppendUint(nil, starts, 10))
	if err != nil {
		return err
	}
	e.Starts = starts
	l.save()
	return nil
}

// Use records that a configured store is about to get a copy. It fails if the store's directory is missing.
func (l *Ledger) Use(store string) error {
	e := l.entryOf(store)
	s := examine(e.Store, e.Dir)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch absent := e.closed || e.vanished(s); {
	case absent && e.Used:
		return cluster.Errorf(cluster.ReasonBlocked, "%v", l.describe(e, s))
	case absent:
		return cluster.Errorf(cluster.ReasonBlocked,
			"the directory %s is missing or empty: mount its disk, and restart the agent", e.Dir)
	}
	e.Used, e.emptyChecks = true, 0
	l.save()
	return nil
}

// vanished is lacks for an open store, whose other errors the health checks report.
func (e *entry) vanished(s sighting) bool { return e.lacks(s) && (s.err == nil || isAbsent(s.err)) }

func (l *Ledger) describe(e *entry, s sighting) Missing {
	return Missing{
		Store: e.Store, Dir: e.Dir, Configured: e.configured, returned: !e.lacks(s), giveUpFile: l.giveUpFile(e.Store),
		older: s.err == nil && s.holdsData,
	}
}

// Check implements Tracker.
func (l *Ledger) Check() { l.check(true) }

// check publishes the missing directories. running is false before the stores are opened.
func (l *Ledger) check(running bool) {
	var missing []Missing
	for _, e := range l.entries {
		if !e.configured && !e.Used { // only this goroutine changes such an entry
			continue
		}
		// A hung disk must not hold the lock, which the other stores need.
		s, removed := examine(e.Store, e.Dir), !e.configured && e.removed()
		l.mu.Lock()
		switch {
		case removed:
			e.Used = false
		case e.closed, e.vanished(s), !e.configured && s.err != nil:
			if e.Used {
				missing = append(missing, l.describe(e, s))
			}
		case s.holdsData || s.err != nil:
			e.Used, e.emptyChecks = e.Used || s.err == nil, 0
		default:
			// A single check can fall between Use and the creation of the copy, or coincide with a rename.
			e.emptyChecks++
			e.Used = e.Used && running && e.emptyChecks < 2
		}
		l.mu.Unlock()
	}
	for _, m := range missing {
		if !slices.Contains(l.Missing(), m) {
			l.Log.Error("a store's copies are unavailable", zap.Error(m))
		}
	}
	l.missing.Store(missing)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.save()
}

// Missing implements Tracker.
func (l *Ledger) Missing() []Missing {
	missing, _ := l.missing.Load().([]Missing)
	return missing
}

// save writes the ledger if it has changed. The agent must work on a full disk too, so a failure is only logged, and
// the next check tries again.
func (l *Ledger) save() {
	var records []record
	for _, e := range l.entries {
		records = append(records, e.record)
	}
	if slices.Equal(records, l.saved) {
		return
	}
	text, _ := json.Marshal(records) // a record always encodes
	err := atomicfile.ReplaceState(filepath.Join(l.DataDir, ledgerName), text)
	if err == nil {
		l.saved = records
	} else if !l.failing {
		l.Log.Warn("cannot record which stores have copies", zap.Error(err))
	}
	l.failing = err != nil
}
