package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/gate"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/machineid"
	"github.com/naradctl/naradctl-plane/internal/host/treeaudit"
	"github.com/naradctl/naradctl-plane/internal/memo"
	"github.com/naradctl/naradctl-plane/internal/pacing"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Options configures a Store.
type Options struct {
	// Dir is the store's root directory. It is created if it does not exist.
	Dir string
	// Driver serves the partitions.
	Driver driver.Driver
	// Name returns a partition's name, "topic/index", or false if its topic is not known yet.
	Name func(cluster.PartitionID) (string, bool)
	// Topic returns a topic's settings for audits, or false if it is not known yet. If nil, all are the defaults.
	Topic func(cluster.TopicID) (cluster.Topic, bool)
	// StoreFile is the audit's own reading of an exec store's file. It is nil for other stores.
	StoreFile *treeaudit.Options
	// Adopted returns the directory on this node that a partition adopts, or "" if the partition starts empty. May be
	// nil.
	Adopted func(cluster.PartitionID) (string, error)
	// TopicAdopted reports whether the partition's topic was created by adopting a directory on any node. May be nil.
	TopicAdopted func(cluster.PartitionID) bool
	// Destination returns the path that a move of the partition to this node puts its copy at, or "" for the store's
	// directory. Move zero stands for the current move, or else the next one. May be nil.
	Destination func(cluster.PartitionID, cluster.MoveID) (string, error)
	// Node is the node's ID, for the commands that errors suggest. It may be empty.
	Node cluster.NodeID
	// Host is the node's advertised host.
	Host string
	// Starts means that the driver starts a process for each partition. A process that is already running on an adopted
	// directory is taken to be that partition's service.
	Starts bool
	// Stops reports whether the driver's stop command for a partition names the given systemd unit. May be nil.
	Stops func(partition, unit string) bool
	// EndTime is how long to wait for a process to exit after a failed freeze. A process that outlives it is treated as
	// the running service. Zero means 30 seconds.
	EndTime time.Duration
	// Pacer limits background work. May be nil.
	Pacer *pacing.Pacer
	// Log may be nil.
	Log *zap.Logger
	// DriverTimeout bounds driver calls that have no deadline of their own. Zero means five minutes.
	DriverTimeout time.Duration
	// Ended is called when a partition's service has exited unexpectedly. The caller restarts it with Store.Open. If
	// the driver restarts while the service is still down, Ended is called again with known set. The same call
	// announces that the check of a backup has closed a copy, and that the copy may reopen. May be nil.
	Ended func(p cluster.PartitionID, known bool)
	// Maintenance reports whether the node is in maintenance, during which exited services are not restarted. May be
	// nil.
	Maintenance func() bool
	// BeforeFreeze is called before a move stops a running service. It must return within seconds. May be nil.
	BeforeFreeze func(context.Context, cluster.PartitionID, store.FreezeToken)
	// BeforeCopy is called before a copy is created, which an error prevents. May be nil.
	BeforeCopy func() error
	// AgentDir is the absolute path of the agent's data directory, in which no move may put a copy. May be empty.
	AgentDir string
	// Siblings returns the node's directory stores, which must not use each other's files. May be nil.
	Siblings func() []*Store
	// Question returns what the gate of a partition's unit asks before a start. If nil, gates stay closed.
	Question func(cluster.PartitionID) gate.Question
	// Unwatched disables background monitoring. The caller must then call Look.
	Unwatched bool

	// abilities are those of Driver. Open resolves them.
	abilities contract.Abilities
}

// nodeName returns the node's ID for a suggested command. Without one, the operator fills it in.
func (o *Options) nodeName() cluster.NodeID { return cmp.Or(o.Node, "NODE") }

// holdTime is how long the driver is asked not to rewrite large files. Each manifest renews the hold.
const holdTime = 10 * time.Minute

// Store keeps a node's copies. It implements store.PartitionStore and is safe for concurrent use. Call Shutdown when
// done.
type Store struct {
	base

	units       *unitGate
	host        *hostReport
	integrity   *integrity
	relocations *relocationWatch
	takeovers   *takeoverCheck
	auditor     *auditor
	fileSource  *fileSource
	warmSource  *warmSource
	lifecycle   *lifecycle
	prober      prober

	end          context.CancelFunc // ends base.life
	examinations memo.Rotation      // belongs to Look
}

var (
	_ store.Restoring          = (*Store)(nil)
	_ store.Recoverable        = (*Store)(nil)
	_ store.Located            = (*Store)(nil)
	_ store.Incremental        = (*Store)(nil)
	_ health.Reporter          = (*Store)(nil)
	_ extension.CopyFinder     = (*Store)(nil)
	_ extension.Pruner         = (*Store)(nil)
	_ extension.FormerHost     = (*Store)(nil)
	_ extension.DirectoryStore = (*Store)(nil)
	_ extension.ShardStore     = (*Store)(nil)
	_ store.Opening            = (*staging)(nil)
)

// Open opens the store in opts.Dir and lists its copies. It does not open any copy, or start or stop any service.
func Open(opts Options) (*Store, error) {
	if !filepath.IsAbs(opts.Dir) {
		return nil, cluster.Invalid("dir", "%q is not an absolute path", opts.Dir)
	}
	opts.Log = cmp.Or(opts.Log, zap.NewNop())
	opts.EndTime = cmp.Or(opts.EndTime, 30*time.Second)
	opts.DriverTimeout = cmp.Or(opts.DriverTimeout, 5*time.Minute)
	if opts.Topic == nil {
		opts.Topic = func(cluster.TopicID) (cluster.Topic, bool) { return cluster.Topic{}, true }
	}
	if opts.Adopted == nil {
		opts.Adopted = func(cluster.PartitionID) (string, error) { return "", nil }
	}
	if opts.TopicAdopted == nil {
		opts.TopicAdopted = func(cluster.PartitionID) bool { return false }
	}
	if opts.Destination == nil {
		opts.Destination = func(cluster.PartitionID, cluster.MoveID) (string, error) { return "", nil }
	}
	if opts.Ended == nil {
		opts.Ended = func(cluster.PartitionID, bool) {}
	}
	if opts.BeforeCopy == nil {
		opts.BeforeCopy = func() error { return nil }
	}
	if opts.Maintenance == nil {
		opts.Maintenance = func() bool { return false }
	}
	opts.abilities = contract.Resolve(opts.Driver)
	if containers := opts.extras().Containers; containers != nil {
		containers.SetMaintenance(opts.Maintenance)
	}
	s := newStore(opts)
	if err := s.load(); err != nil {
		return nil, fmt.Errorf("open the store in %s: %w", opts.Dir, err)
	}
	if !opts.Unwatched {
		// The first heartbeat must list the store. If the driver does not answer, watch asks again.
		if d, err := s.supervisor.describe(s.life); err == nil {
			s.supervisor.noteAnswer(d) // otherwise a restart before the first Look would go unnoticed
		}
		s.root.keepReserve()
		s.done.Go(s.watch)
	}
	return s, nil
}

// newStore connects the parts. A part gets only parts that were created before it, so their calls form no cycle.
func newStore(opts Options) *Store {
	s := &Store{base: base{opts: opts, log: opts.Log, root: rootDir(opts.Dir)}}
	s.partitions.root = s.root
	s.finder = finder{&s.opts.abilities}
	s.supervisor = supervisor{opts: &s.opts, log: s.log, finder: s.finder}
	s.prober = prober{
		driver: opts.abilities.Prober, extras: opts.extras(), partitions: &s.partitions, problems: &s.problems,
	}
	s.life, s.end = context.WithCancel(context.Background())

	b := &s.base
	s.units = &unitGate{base: b}
	s.host = &hostReport{base: b, units: s.units}
	s.integrity = &integrity{base: b, machine: machineid.Read()}
	s.relocations = &relocationWatch{base: b, units: s.units}
	s.takeovers = &takeoverCheck{base: b}
	s.auditor = &auditor{base: b}
	s.fileSource = &fileSource{base: b, integrity: s.integrity}
	s.warmSource = &warmSource{base: b, integrity: s.integrity}
	s.lifecycle = &lifecycle{
		base: b, units: s.units, host: s.host, integrity: s.integrity, relocations: s.relocations,
		takeovers: s.takeovers, auditor: s.auditor, warmSource: s.warmSource,
	}
	return s
}

// Shutdown stops the store's background work. Services keep running; Close stops a service.
func (s *Store) Shutdown() error {
	s.end()
	s.done.Wait()
	return nil
}

// Fits returns the driver's version and requirements, which another host must match to serve this store's data. It
// returns false while the driver does not answer.
func (s *Store) Fits() (string, bool) {
	fits := s.supervisor.answers.currentFits()
	return fits, fits != ""
}

// Prune forgets the partitions of deleted topics that have no copy here. That is safe, because creating a copy requires
// its topic's name.
func (s *Store) Prune() {
	s.partitions.prune(func(p cluster.PartitionID) bool {
		_, exists := s.opts.Name(p)
		return !exists
	})
}

// Copies implements store.PartitionStore. It answers from memory.
func (s *Store) Copies() ([]store.Copy, error) {
	var out []store.Copy
	for _, ps := range s.allPartitions() {
		out = append(out, ps.copies()...)
	}
	return out, nil
}

// CopiesOf is Copies of one partition.
func (s *Store) CopiesOf(p cluster.PartitionID) ([]store.Copy, error) {
	ps := s.partitions.find(p)
	if ps == nil {
		return nil, nil
	}
	return ps.copies(), nil
}

// Where implements store.Located. For a staged copy that does not exist, it returns where a move would put one.
func (s *Store) Where(c store.Copy) string {
	where := locationOf(c.Place, c.Identity)
	dir, shown := s.root.dir(c.Partition, where), s.stateOf(c.Partition).at(where)
	switch {
	case shown == nil && c.Place == store.Staged:
		chosen, _ := s.opts.Destination(c.Partition, 0) // if that is not known yet, the store's directory stands in
		return cmp.Or(chosen, dir)
	case shown == nil:
		return dir
	case (c.Place == store.Quarantined || shown.Frozen) && s.integrity.leftOnOtherMachine(shown.record):
		return dir
	case shown.Shared && c.Place == store.Quarantined:
		return shown.files(dir).away
	}
	if s.stateOf(c.Partition).holdsStandby(where) {
		dir = s.root.activeDir(c.Partition)
	}
	return shown.files(dir).current()
}

func (s *Store) Create(p cluster.PartitionID, id store.Identity) error {
	return s.create(p, id, func() (string, error) {
		if id != store.Identity(p.Topic) {
			return "", nil // an empty replacement for a lost partition
		}
		return s.opts.Adopted(p)
	})
}

// CreateAt implements store.Restoring.
func (s *Store) CreateAt(p cluster.PartitionID, id store.Identity, directory string) error {
	return s.create(p, id, func() (string, error) { return directory, nil })
}

// create creates an active copy. The function in returns an existing directory to adopt, or "" for an empty copy.
func (s *Store) create(p cluster.PartitionID, id store.Identity, in func() (string, error)) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	if r, _ := ps.active(); r != nil {
		if r.Identity == id {
			return nil
		}
		return occupied(p, *r)
	}
	name, ok := s.opts.Name(p)
	if !ok {
		return cluster.Unavailable(cluster.CauseMetadataPending, "the topic of partition %s is not known yet", p)
	}
	if err := s.opts.BeforeCopy(); err != nil {
		return err
	}
	directory, err := in()
	if move, path := s.latestStandby(ps); path != "" && path == directory {
		if err := s.promoteStandby(ps, move, id); err != nil {
			return fmt.Errorf("promote the standby: %w", err)
		}
		return nil
	}
	if err == nil {
		directory, err = s.followStaged(ps, s.followChosen(ps, directory))
	}
	if err == nil {
		err = allowTraversal(directory)
	}
	if err != nil {
		return err
	}
	if err := s.retireStandby(ps); err != nil {
		return err
	}
	s.integrity.clearOrigin(ps)
	next := record{Identity: id, Name: name, Unopened: directory == "", Adopted: directory}
	if directory != "" {
		if err := s.adoptPath(&next); err != nil {
			return err
		}
	}
	dir := s.root.activeDir(p)
	if err := makeDir(dir); err != nil {
		return err
	}
	// Writing the record creates the copy. The driver initializes its files on the first open.
	err = ps.createRecord(next)
	if err == nil {
		err = syncDir(filepath.Dir(dir))
	}
	if err == nil && directory != "" {
		for _, other := range s.nodeStores() {
			err = errors.Join(err, other.disownReadopted(directory))
		}
	}
	return err
}

func occupied(p cluster.PartitionID, r record) error {
	e := cluster.Errorf(cluster.ReasonBlocked, "partition %s: another copy (identity %d) is active", p, r.Identity)
	e.Blockers = []string{e.Message}
	return e
}

// load registers the copies on disk, and empties the trash left by interrupted deletions.
func (s *Store) load() error {
	places := []store.Place{store.Active, store.Staged, store.Quarantined}
	for _, place := range places {
		if err := makeDir(filepath.Join(s.opts.Dir, place.String())); err != nil {
			return err
		}
	}
	if err := makeDir(s.root.trashDir()); err != nil {
		return err
	}
	if err := syncDir(s.opts.Dir); err != nil {
		return err
	}
	if err := errors.Join(s.root.emptyTrash(s.log), s.loadReservations()); err != nil {
		return err
	}
	for _, place := range places {
		entries, err := os.ReadDir(filepath.Join(s.opts.Dir, place.String()))
		if err != nil {
			return err
		}
		for _, e := range entries {
			if err := s.loadCopy(place, e.Name()); err != nil {
				return err
			}
		}
	}
	return errors.Join(s.recoverReservations(), s.disownReadopted(""))
}

func (s *Store) loadCopy(place store.Place, name string) error {
	var p cluster.PartitionID
	where := copyLocation{place: place}
	format, into := "%d-%d", []any{&p.Topic, &p.Index}
	if where != activeLocation {
		format, into = "%d-%d-%d", append(into, &where.id)
	}
	dir := filepath.Join(s.opts.Dir, place.String(), name)
	if n, err := fmt.Sscanf(name, format, into...); err != nil || n != len(into) {
		return fmt.Errorf("%s is not a partition directory", dir)
	}
	r, err := readRecord(dir)
	switch {
	case errors.Is(err, os.ErrNotExist) && where == activeLocation:
		return s.loadStandby(p) // a standby, or left over from an interrupted Create
	case errors.Is(err, os.ErrNotExist):
		r = record{Identity: where.id}
	case err != nil:
		return err
	}
	if c := s.stateOf(p).reservation(cluster.MoveID(where.id)); c != nil && place == store.Staged {
		r = c.record()
	}
	// A crash may have left the marker in a standby that was installed or retired.
	if err := removeStandbyMarker(dir); err != nil {
		return err
	}
	size, err := sizeOf(r.files(dir).current())
	if err != nil {
		return err
	}
	r.Unchecked = r.Pending != nil && r.Arrival == arrivedRead && !exists(filepath.Join(dir, checkedName))
	s.stateOf(p).put(where, &copyInfo{r, size})
	if size == 0 && r.Frozen {
		s.stateOf(p).loadedEmpty.Store(true)
	}
	if where == activeLocation {
		s.integrity.replacements.load(s.stateOf(p), r)
		s.stateOf(p).loadFailure(r)
	}
	if where == activeLocation && r.Stranded != nil {
		s.stateOf(p).transition(onStranded, nil) // readable for a move, but not served
	}
	if where == activeLocation && !r.Unopened {
		s.names.assign(r.Name, p) // services keep running while the agent is down
	}
	return nil
}

// Serves reports whether a partition of the store is open to clients.
func (s *Store) Serves() bool {
	return slices.ContainsFunc(s.allPartitions(), func(ps *partitionState) bool {
		r, open := ps.active()
		return open && r != nil && !r.Frozen
	})
}
