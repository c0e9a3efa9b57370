package postgresql

import (
	"context"
	"encoding/binary"
	"fmt"
	"path/filepath"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// This file reads the source's and the destination's positions for an audit. The code is independent of Cutover and
// Prove, so the audit can detect writes that both have missed.

// askStandby reads the running standby's replay position and block size into inv. It borrows the connection that Prove
// keeps for Open.
func (d *Driver) askStandby(ctx context.Context, p driver.Partition, inv *inventory) error {
	m := d.lock(p)
	defer m.mu.Unlock()
	if m.session == nil {
		s, err := d.connect(ctx, p)
		if err != nil {
			return err
		}
		s.keepSession()
	}
	const query = `select (pg_last_wal_replay_lsn() - '0/0')::bigint, current_setting('block_size')::int`
	return m.session.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&inv.replayed, &inv.blockSize)
}

// auditPosition compares the position that a standby had replayed with the control file of the stopped source.
func auditPosition(dataDir string, replayed int64) ([]driver.Difference, error) {
	// These fields of ControlFileData have the same offsets in all supported versions.
	const stateAt, checkpointAt, shutDown = 16, 32, 1
	path := filepath.Join(dataDir, controlFile)
	header := dbhost.ReadHeader(path, checkpointAt+8)
	if header == nil {
		return nil, fmt.Errorf("cannot read %s", path)
	}
	checkpoint := int64(binary.NativeEndian.Uint64(header[checkpointAt:]))
	difference := driver.Difference{Item: walDir}
	switch {
	case binary.NativeEndian.Uint32(header[stateAt:]) != shutDown:
		difference.Detail = "the source was not shut down cleanly, so it may have writes that the destination lacks"
	case replayed != 0 && replayed <= checkpoint: // replayed is the end of a record, and checkpoint the start of one
		difference.Detail = fmt.Sprintf("ends after %X/%X on the source, but the destination had replayed only %X/%X",
			checkpoint>>32, uint32(checkpoint), replayed>>32, uint32(replayed))
	default:
		return nil, nil
	}
	return []driver.Difference{difference}, nil
}
