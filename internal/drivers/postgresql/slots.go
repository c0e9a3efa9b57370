package postgresql

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// Replication does not carry slots, and a server reads slot files only at startup. A warm move therefore copies the
// slots:
//
//   - Before each start of the standby, the destination fetches the slots' files and what they retain (slotfetch.go).
//   - While it runs, each copy is advanced to the position that the source has saved. A change that advancing cannot
//     reproduce, such as a new slot, restarts the standby (slotfollow.go).
//   - The proof compares the copies with the files of the stopped source (slotproof.go).
//
// Only saved positions are used. A consumer therefore sees the duplicates that a restart of the source would cause,
// and more if the last advance runs out of time. This file is the source's side.

const (
	// slotCatchUpTime lets consumers confirm a checkpoint, and the destination follow them.
	slotCatchUpTime = time.Second
	// maxFinalSlotBytes is the share of a spec that slots may take.
	maxFinalSlotBytes = driver.MaxSpecBytes / 4
	// slotHistory is appended to the history of a cutover with slots. Releases that do not carry slots then fail the
	// proof, even if the first slot appeared after the last offer.
	slotHistory = " with replication slots"
)

// finalSlots describes the slots of a stopped source.
type finalSlots struct {
	Files [][]byte `json:"files"`
	// Snapshots has the contents of the files in snapshotDir that the slots need, by name.
	Snapshots map[string][]byte `json:"snapshots,omitempty"`
	// Mappings are the names in mappingDir. The standby has written these files during replay.
	Mappings []string `json:"mappings,omitempty"`
	// OldestWAL is the name of the source's first segment.
	OldestWAL string `json:"oldest_wal"`
}

// list returns the names in a directory below the data directory.
func (s *server) list(dir string) (names []string, err error) {
	err = s.account.Do(func() error {
		entries, err := os.ReadDir(s.path(dir))
		for _, entry := range entries {
			names = append(names, entry.Name())
		}
		return err
	})
	return names, err
}

// savedSlots reads the persistent slots from the data directory.
func (s *server) savedSlots() (map[string]slot, error) {
	names, err := s.list(slotDir)
	if err != nil {
		return nil, err
	}
	var files [][]byte
	for _, name := range names {
		if strings.HasSuffix(name, ".tmp") {
			continue // being created or dropped
		}
		file, err := s.account.ReadFile(s.path(path.Join(slotDir, name, "state")))
		if dbhost.Absent(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		// The driver's own slots must not prevent a warm move of a version whose format is unknown.
		if _, err := parseSlot(file); err == nil || !strings.HasPrefix(name, slotPrefix) {
			files = append(files, file)
		}
	}
	return parseSlots(files)
}

// offerSlots lists the slots that a warm move would carry, or makes the offer a file move if it cannot.
func (s *server) offerSlots(ctx context.Context, offer *driver.Offer, needs *spec) error {
	if !offer.Warm {
		return nil
	}
	slots, err := s.savedSlots()
	if err != nil {
		offer.Warm, offer.Pause, offer.Reason = false, 0, err.Error()
		return nil
	}
	if len(slots) == 0 {
		return nil
	}
	if err = s.checkTunnelLogin(ctx); hasCode(err, codeUnauthorized) {
		offer.Warm, offer.Pause = false, 0
		offer.Reason = fmt.Sprintf(`to copy the replication slots, pg_hba.conf needs a rule such as `+
			`"local all,replication %s peer"`+peerEffect, s.Login)
		return nil
	}
	needs.SlotNames = slices.Sorted(maps.Keys(slots))
	offer.Notes = append(offer.Notes, fmt.Sprintf("replication slots move with the server (%s): point their consumers "+
		"at the new host afterwards", strings.Join(needs.SlotNames, ", ")))
	if err != nil || !s.hasExternalWAL() {
		return err
	}
	// The size of the data directory would leave out the WAL that the slots retain.
	return s.conn.QueryRow(ctx, `select (select sum(pg_database_size(oid)) from pg_database) +
		coalesce(pg_current_wal_lsn() - min(restart_lsn), 0)
		from pg_replication_slots where not temporary`).Scan(&offer.Bytes)
}

// checkTunnelLogin tries the login with which the destination reads the slots.
func (s *server) checkTunnelLogin(ctx context.Context) error {
	endpoint, err := s.findUpstream(ctx)
	if err != nil {
		return err
	}
	r := loginMethod{endpoint, s.route.login, s.route.database}
	config, err := s.connConfig(r)
	if err != nil {
		return err
	}
	config.TLSConfig, config.Fallbacks = nil, nil
	conn, err := pgx.ConnectConfig(ctx, config)
	if err == nil {
		closeConn(conn)
	}
	return connectError(err, r)
}

// OlderDestination explains why a destination of an older release must copy files although the offer is warm, or
// returns "".
func (*Driver) OlderDestination(offer driver.Offer) string {
	source, err := decodeSpec(offer.Spec)
	if err != nil || len(source.SlotNames) == 0 {
		return ""
	}
	return fmt.Sprintf("replication slot %s would be lost: upgrade the destination's agent", source.SlotNames[0])
}

// checkpointForSlots shortens the last advance of logical slots, which reads the WAL from their restart positions
// during the pause. A checkpoint gives them a recent one.
func (s *server) checkpointForSlots(ctx context.Context) error {
	var consumed bool
	err := s.conn.QueryRow(ctx, `select exists(select from pg_replication_slots
		where slot_type = 'logical' and active and not temporary)`).Scan(&consumed)
	if err != nil || !consumed {
		return err
	}
	if _, err := s.conn.Exec(ctx, "checkpoint"); err != nil {
		return err
	}
	backoff.Sleep(ctx, slotCatchUpTime)
	return ctx.Err()
}

// cutoverSlots returns the slots of the stopped source, if any. If the slots cannot be moved, cutoverSlots sets
// final.Fallback and returns nil.
func (s *server) cutoverSlots(final *driver.Final) *finalSlots {
	slots, err := s.readFinalSlots()
	if err != nil {
		final.Fallback = "replication slots would be lost: " + err.Error()
		return nil
	}
	if slots != nil {
		final.History += slotHistory
	}
	return slots
}

func (s *server) readFinalSlots() (*finalSlots, error) {
	slots, err := s.savedSlots()
	if err != nil || len(slots) == 0 {
		return nil, err
	}
	out := &finalSlots{Snapshots: map[string][]byte{}}
	snapshots, err := s.list(snapshotDir)
	if err != nil {
		return nil, err
	}
	for _, original := range slots {
		out.Files = append(out.Files, original.file)
		for _, file := range original.snapshots(snapshots) {
			if out.Snapshots[path.Base(file)], err = s.account.ReadFile(s.path(file)); err != nil {
				return nil, err
			}
		}
	}
	if out.Mappings, err = s.list(mappingDir); err != nil {
		return nil, err
	}
	segments, err := s.list(walDir)
	if err != nil {
		return nil, err
	}
	const timelineDigits = 8
	for _, name := range segments {
		if !segmentName.MatchString(name) {
			continue
		}
		if out.OldestWAL == "" || name[timelineDigits:] < out.OldestWAL[timelineDigits:] {
			out.OldestWAL = name
		}
	}
	encoded, err := json.Marshal(out)
	if err == nil && len(encoded) > maxFinalSlotBytes {
		err = fmt.Errorf("their decoding state exceeds %d bytes", maxFinalSlotBytes)
	}
	return out, err
}
