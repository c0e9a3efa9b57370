package cluster

import (
	"fmt"
	"math"
	"reflect"
	"strconv"
	"time"
)

// Settings are the cluster settings that operators change at runtime. The state machine stores them, and agents receive
// them through their watch. The struct tags are the single source of each setting's name, default, range and help text
// for the API, the command line and the manual.
type Settings struct {
	MaxInFlightMoves  uint32        `name:"max_in_flight_moves" default:"8" min:"1" max:"10000" help:"maximum concurrent moves in the cluster. Higher values shorten drains but take bandwidth from clients"`
	MaxMovesPerNode   uint32        `name:"max_moves_per_node" default:"4" min:"1" max:"10000" help:"maximum concurrent moves to one node and, separately, from one node"`
	CopyRatePerNode   Bytes         `name:"copy_rate_per_node" help:"bandwidth limit for copies to one node, in bytes per second. Not applied during a freeze"`
	LagBytes          Bytes         `name:"lag_bytes" default:"4194304" min:"1" help:"maximum bytes left to copy when a partition is frozen. Higher values freeze it earlier and for longer"`
	FreezeBudget      time.Duration `name:"freeze_budget" default:"50ms" min:"1ns" help:"maximum estimated time to copy the remaining bytes when a partition is frozen"`
	MaxPasses         uint32        `name:"max_passes" default:"20" min:"1" help:"number of copy passes after which a partition is frozen regardless of lag"`
	StallPasses       uint32        `name:"stall_passes" default:"3" min:"1" help:"number of consecutive passes without a drop in lag after which a partition is frozen anyway"`
	HandoffTTL        time.Duration `name:"handoff_ttl" default:"10s" min:"100ms" help:"how long a partition stays frozen while its copy makes no progress"`
	ReclaimAfter      time.Duration `name:"reclaim_after" default:"1m" help:"how long a node keeps its old copy of a partition after a move"`
	ForcePromoteAfter time.Duration `name:"force_promote_after" default:"2m" help:"how long a move waits for a dead source before a complete copy is promoted. 0 disables automatic promotion"`
	RebalanceDelay    time.Duration `name:"rebalance_delay" default:"5s" help:"how long a node must be alive before it receives partitions. Doubles each time the node dies within an hour of returning, up to 128 times"`
	RebalancePaused   bool          `name:"rebalance_paused" help:"stops the planner from starting moves, including drains. Moves in flight continue"`
	MinVoters         uint32        `name:"min_voters" default:"3" min:"1" help:"minimum number of voting controllers that must remain after a removal. Ignored with the etcd backend"`
	HighDiskPercent   uint32        `name:"high_disk_percent" default:"90" min:"1" max:"100" help:"disk usage above which a node sheds partitions, down to 5 points below it. Drains fill a disk up to this value, and other moves up to the lower one. At 100, only free bytes limit moves"`
	MoveCooldown      time.Duration `name:"move_cooldown" default:"2m" help:"minimum time before balancing moves the same partition again. Does not delay drains or moves whose target died"`
	MaxAwayPercent    uint32        `name:"max_away_percent" default:"40" min:"1" max:"100" help:"balancing is suspended while more than this share of nodes is dead or silent, which often indicates a network fault. Drains continue"`
	BalanceBy         BalanceBy     `name:"balance_by" default:"1" min:"1" max:"2" help:"what is balanced across nodes in proportion to their weights: partitions or bytes. Bytes follow the disk sizes if every weight is 1"`
	RebalanceWindow   string        `name:"rebalance_window" help:"when balancing moves may start, such as Mon-Fri 22:00-06:00 Europe/Berlin. Drains and manual moves start at any time"`

	ReclaimAdoptedAfter time.Duration `name:"reclaim_adopted_after" default:"24h" help:"how long a node keeps its old copy of adopted data after a move. An audited copy goes earlier if its disk space is needed"`
	PacingDisabled      bool          `name:"pacing_disabled" help:"runs copies, audits, scrubbing and deletion at full speed, even if that delays clients. For an urgent drain"`

	OfflineStartDisabled bool `name:"offline_start_disabled" help:"keeps agents from starting services while no controller answers. A crashed or rebooted service then stays down until one does"`
}

// DiskMarksOff is the HighDiskPercent that no disk can exceed. Only free bytes then limit moves.
const DiskMarksOff uint32 = 100

// BalanceBy selects the quantity that is balanced across nodes.
type BalanceBy uint8

// The values of BalanceBy.
const (
	BalanceByPartitions BalanceBy = iota + 1
	BalanceByBytes
)

// Setting describes one of the settings.
type Setting struct {
	Name, Help string
	// The default and the valid range. A max of zero means no upper limit.
	def, min, max int64
	field         int
}

// AllSettings describes all settings, in the order of the API's fields.
var AllSettings = func() (out []Setting) {
	number := func(text string) int64 {
		if d, err := time.ParseDuration(text); err == nil {
			return int64(d)
		}
		n, _ := strconv.ParseInt(text, 10, 64) // a missing tag yields zero
		return n
	}
	for f := range reflect.TypeFor[Settings]().Fields() {
		tag := f.Tag.Get
		out = append(out, Setting{tag("name"), tag("help"), number(tag("default")), number(tag("min")),
			number(tag("max")), f.Index[0]})
	}
	return out
}()

// Of returns a pointer to the setting's field in s: a *uint32, *Bytes, *time.Duration, *bool, *string or *BalanceBy.
func (x Setting) Of(s *Settings) any { return x.value(s).Addr().Interface() }

func (x Setting) value(s *Settings) reflect.Value { return reflect.ValueOf(s).Elem().Field(x.field) }

// DefaultSettings returns the settings of a new cluster.
func DefaultSettings() (s Settings) {
	for _, x := range AllSettings {
		if v := x.value(&s); v.CanUint() {
			v.SetUint(uint64(x.def))
		} else if v.CanInt() {
			v.SetInt(x.def)
		}
	}
	return s
}

// Validate returns a ReasonInvalid error naming the first setting out of its range.
func (s Settings) Validate() error {
	for _, x := range AllSettings {
		if wrong := x.rangeError(x.value(&s)); wrong != "" {
			return Invalid(x.Name, "%s", wrong)
		}
	}
	_, err := ParseWindow(s.RebalanceWindow)
	return err
}

// rangeError returns an error message if v is out of range, and "" otherwise.
func (x Setting) rangeError(v reflect.Value) string {
	var n int64
	if v.CanUint() {
		n = int64(min(v.Uint(), math.MaxInt64))
	} else if v.CanInt() {
		n = v.Int()
	}
	switch {
	case n >= x.min && (x.max == 0 || n <= x.max):
		return ""
	case v.Type() == reflect.TypeFor[BalanceBy]():
		return "must be partitions or bytes"
	case x.max > 0:
		return fmt.Sprintf("must be %d to %d, is %d", x.min, x.max, n)
	case v.CanUint():
		return fmt.Sprintf("must be at least %d", x.min)
	case x.min == 0:
		return fmt.Sprintf("must not be negative, is %s", v)
	case x.min == 1:
		return fmt.Sprintf("must be positive, is %s", v)
	}
	return fmt.Sprintf("must be at least %s, is %s", time.Duration(x.min), v)
}
