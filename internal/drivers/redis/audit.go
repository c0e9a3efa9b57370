package redis

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
)

// keyCounts counts what a server holds, by names such as "db0 keys". It is exact at equal replication offsets, even
// with expiring keys: a replica deletes a key only when its source does, and both count a key until it is deleted.
type keyCounts map[string]uint64

// keyCountsOf reads the result of INFO, which takes the same time for any number of keys.
func keyCountsOf(info settings) keyCounts {
	c := keyCounts{"functions": info.number("number_of_functions")}
	for db, fields := range info {
		if index, ok := strings.CutPrefix(db, "db"); !ok || strings.Trim(index, "0123456789") != "" {
			continue
		}
		for field := range strings.SplitSeq(fields, ",") {
			name, value, _ := strings.Cut(field, "=")
			if what := countedFields[name]; what != "" {
				c[db+" "+what], _ = strconv.ParseUint(value, 10, 64) // the server prints plain numbers
			}
		}
	}
	return c
}

// keysOf returns the number of keys in all databases.
func keysOf(info settings) (keys uint64) {
	for name, count := range keyCountsOf(info) {
		if strings.HasSuffix(name, " keys") {
			keys += count
		}
	}
	return keys
}

var countedFields = map[string]string{"keys": "keys", "expires": "keys with a TTL"}

// inventory describes a standby that has detached from its source.
type inventory struct {
	// Source comes with the result of Cutover. An audit uses it only if the source has no tally.
	Source  keyCounts `json:"source"`
	Standby keyCounts `json:"standby"`
	// History and Offset are the standby's own replication ID and offset. Release 0.5 leaves them out.
	History string `json:"history,omitempty"`
	Offset  uint64 `json:"offset,omitempty"`
}

// Inventory implements driver.Auditor. It returns what Prove has found.
func (d *Driver) Inventory(_ context.Context, p driver.Partition) ([]byte, error) {
	m := d.lock(p)
	defer m.mu.Unlock()
	switch {
	case m.inventory == nil:
		return nil, fmt.Errorf("no standby in %s was proven since the agent started", p.Directory)
	case m.inventory.Source == nil:
		return nil, fmt.Errorf("the source runs a release without inventories: %w", errors.ErrUnsupported)
	}
	return json.Marshal(m.inventory)
}

// Audit implements driver.Auditor.
func (d *Driver) Audit(ctx context.Context, p driver.Partition, encoded []byte) ([]driver.Difference, error) {
	var inv inventory
	if err := json.Unmarshal(encoded, &inv); err != nil || inv.Source == nil || inv.Standby == nil {
		return nil, errors.Join(errors.New("the inventory is not one of a Redis standby"), err)
	}
	source, err := d.sourceTally(ctx, p)
	if err != nil {
		return nil, err
	}
	return inv.compare(cmp.Or(source, &tally{Counts: inv.Source})), nil
}

// sourceTally asks the frozen server in p.Directory, or else returns the tally that was taken when it was stopped. It
// returns nil if the server had exited before, or an earlier release has stopped it.
func (d *Driver) sourceTally(ctx context.Context, p driver.Partition) (found *tally, _ error) {
	err := d.withPaused(p, p.Directory, func(s *server) error {
		found = s.takeTally(ctx)
		return ctx.Err()
	})
	if err != nil || found != nil {
		return found, err
	}
	err = d.withFenced(p, p.Directory, func(s *server) error {
		found = s.Tally
		return nil
	})
	return found, err
}

func (inv inventory) compare(source *tally) (differences []driver.Difference) {
	differ := func(item, format string, ours, theirs any) {
		differences = append(differences, driver.Difference{Item: item, Detail: fmt.Sprintf(format, ours, theirs)})
	}
	switch {
	case source.Offset == 0 || inv.History == "": // one of the positions is unknown
	case source.History != inv.History:
		differ("replication ID", "%s on the source, but %s on the destination", source.History, inv.History)
	case source.Offset > inv.Offset:
		differ("replication offset", "the source has writes up to %d, but the destination had reached only %d",
			source.Offset, inv.Offset)
	}
	both := maps.Clone(inv.Standby)
	maps.Copy(both, source.Counts)
	for _, name := range slices.Sorted(maps.Keys(both)) {
		if ours, theirs := source.Counts[name], inv.Standby[name]; ours != theirs {
			differ(name, "%d on the source, but %d on the destination", ours, theirs)
		}
	}
	return differences
}

// noteLoaded keeps the persistence fields of INFO for the audit of a file move.
func (m *instance) noteLoaded(info settings) {
	fields := settings{}
	for name, value := range info {
		if strings.HasPrefix(name, "rdb_last_load_") || strings.HasPrefix(name, "aof_") {
			fields[name] = value
		}
	}
	if text, err := json.Marshal(fields); err == nil && fields["rdb_last_load_keys_loaded"] != "" {
		m.report.Store(new(string(text)))
	}
}

// report implements contract.FileAudit.Report.
func (d *Driver) report(p driver.Partition) string {
	m := d.instances.Get(p.Directory)
	if text := m.report.Load(); text != nil && !m.compacted.Load() {
		return *text
	}
	return ""
}
