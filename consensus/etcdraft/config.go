package etcdraft

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
)

// Peer is an initial member, by name and host:port.
type Peer struct {
	Name    string
	Address string
}

// JoinInfo describes the cluster to which Backend.AddLearner has admitted a new member.
type JoinInfo struct {
	ClusterID string
	// Self is the record that was admitted; its StoreID is this directory's.
	Self consensus.Member
	// Members are the peers to contact at first. Later members are learned from the log.
	Members []consensus.Member
}

// Config describes one member. Zero values of the tunables take the defaults stated with them.
type Config struct {
	// Name identifies this member. It must be unique in the cluster and is permanently tied to the data directory.
	Name string
	// AdvertiseAddress is the host:port under which the others reach Handler.
	AdvertiseAddress string
	// DataDir holds the log and the store id. One process uses it at a time.
	DataDir string
	// InitialMembers lists the founding members, including this one. The order determines the member IDs, so it must be
	// the same on all of them. It is ignored once the cluster is bootstrapped, except as a source of addresses.
	InitialMembers []Peer
	// Join is set instead of InitialMembers for a process that joins an existing cluster. Ignored when
	// the directory is not fresh.
	Join *JoinInfo
	// Seeds are addresses of members. This member asks the seeds for the current address of any unreachable peer.
	Seeds []string

	// TickInterval is raft's unit of time; default 100 ms. A shorter tick detects a dead leader sooner, but causes more
	// spurious elections when a disk is slow. It must be the same on all members.
	TickInterval time.Duration
	// ElectionTicks is how long a follower waits for its leader; default 10. At least 3 × HeartbeatTicks.
	ElectionTicks int
	// HeartbeatTicks is the interval between the leader's heartbeats; default 1.
	HeartbeatTicks int
	// SnapshotEntries is how many entries are retained before the log is compacted; default 10,000. More
	// cost memory and start-up time.
	SnapshotEntries uint64
	// TrailEntries are retained after a compaction for lagging followers; default half of SnapshotEntries.
	TrailEntries uint64
	// MaxMessageBytes limits the entries in one message; default 1 MiB.
	MaxMessageBytes uint64
	// MaxInflightMessages limits unacknowledged messages per follower; default 256.
	MaxInflightMessages int
	// MaxProposals limits proposals in flight on this member; default 4096.
	MaxProposals int
	// SegmentBytes is the size of a log file; default 16 MiB. It is process-wide: the first call of New decides.
	SegmentBytes int64
	// Scheme is "http" (default) or "https".
	Scheme string
	// Locate returns a member's last known address, which may differ from the one in the configuration, or "". It may
	// be nil. It is called only after the state machine is open.
	Locate func(id consensus.ID) string
	// RoundTripper carries requests to peers, by HTTP/1.1.
	RoundTripper http.RoundTripper
}

func (c Config) withDefaults() Config {
	c.TickInterval = cmp.Or(c.TickInterval, 100*time.Millisecond)
	c.ElectionTicks = cmp.Or(c.ElectionTicks, 10)
	c.HeartbeatTicks = cmp.Or(c.HeartbeatTicks, 1)
	c.SnapshotEntries = cmp.Or(c.SnapshotEntries, 10_000)
	c.TrailEntries = cmp.Or(c.TrailEntries, c.SnapshotEntries/2)
	c.MaxMessageBytes = cmp.Or(c.MaxMessageBytes, 1<<20)
	c.MaxInflightMessages = cmp.Or(c.MaxInflightMessages, 256)
	c.Scheme = cmp.Or(c.Scheme, "http")
	return c
}

// Validate returns all problems with the configuration.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(c.Name != "", "name is empty")
	check(c.AdvertiseAddress != "", "advertise address is empty")
	check(c.DataDir != "", "data directory is empty")
	check(c.TickInterval >= time.Millisecond, "tick interval %v is below 1ms", c.TickInterval)
	check(c.HeartbeatTicks >= 1 && c.ElectionTicks >= 3*c.HeartbeatTicks,
		"election ticks %d must be at least three times heartbeat ticks %d", c.ElectionTicks, c.HeartbeatTicks)
	names, addresses := map[string]bool{}, map[string]bool{}
	for _, p := range c.InitialMembers {
		check(p.Name != "" && p.Address != "", "initial member %q=%q needs a name and an address", p.Name, p.Address)
		check(!names[p.Name] && !addresses[p.Address], "initial member %s=%s is listed twice, by name or by address",
			p.Name, p.Address)
		names[p.Name], addresses[p.Address] = true, true
	}
	check(c.Join != nil || len(c.InitialMembers) == 0 || names[c.Name], "initial members do not list this member, %q",
		c.Name)
	check(c.SegmentBytes == 0 || c.SegmentBytes >= 64<<10, "segment size %d is below 64 KiB", c.SegmentBytes)
	check(c.MaxProposals >= 0 && c.MaxInflightMessages > 0, "in-flight limits must be positive")
	check(c.Scheme == "http" || c.Scheme == "https", "scheme %q is neither http nor https", c.Scheme)
	return errors.Join(errs...)
}

func (c Config) electionTimeout() time.Duration {
	return time.Duration(c.ElectionTicks) * c.TickInterval
}

// Errors that prevent a member from starting. Each message includes the remedy.
var (
	// ErrForeignStore: the cluster knows this name with another store id, or the log belongs to another
	// store, member or cluster.
	ErrForeignStore = errors.New("etcdraft: wiped or foreign disk")
	// ErrStateMismatch: the state machine and the log do not fit together.
	ErrStateMismatch = errors.New("etcdraft: state and log are inconsistent")
)

// DamageError locates the damage in a log. A damaged log is never repaired by truncating synced entries.
type DamageError struct {
	File   string
	Offset int64
	Reason string
}

// Error names the place, the reason and the remedy.
func (e *DamageError) Error() string {
	return fmt.Sprintf("etcdraft: log file %s is damaged at offset %d: %s; nothing was changed: "+
		"restore the file, or remove this controller from the cluster, "+
		"empty its data directory and start it with --join",
		e.File, e.Offset, e.Reason)
}
