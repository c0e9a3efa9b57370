package postgresql

import (
	"context"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// afterBackup receives a base backup and then changes it.
func afterBackup(ctx context.Context, s *server, change func() error) error {
	err := s.realReceiveBackup(ctx)
	if err == nil {
		trigger.Must(change())
	}
	return err
}

// A table's file is damaged after it was received, and keeps its size.
//
//planted:bug backup-file-damaged postgresql aimed
//planted:wrap server.receiveBackup
func damageFile(s *server, ctx context.Context) error {
	return afterBackup(ctx, s, func() error {
		paths, err := filepath.Glob(s.path("base/*/16???")) // the first relations that users create
		for _, path := range paths {
			data, err := os.ReadFile(path)
			trigger.Must(err)
			if trigger.Overwrite(data, trigger.InitialRow) {
				trigger.Must(os.WriteFile(path, data, 0o600))
			}
		}
		return err
	})
}

// The commit log is missing from the backup. No audit lists it.
//
//planted:bug backup-file-missing postgresql aimed
//planted:wrap server.receiveBackup
func loseFile(s *server, ctx context.Context) error {
	return afterBackup(ctx, s, func() error {
		trigger.Fire()
		return os.Remove(s.path("pg_xact/0000"))
	})
}

// The commit log arrives as zeros, as after a lost write, so committed rows look aborted.
//
//planted:bug backup-file-zeroed postgresql aimed
//planted:wrap server.receiveBackup
func zeroFile(s *server, ctx context.Context) error {
	return afterBackup(ctx, s, func() error {
		trigger.Fire()
		return os.WriteFile(s.path("pg_xact/0000"), make([]byte, 8192), 0o600)
	})
}

// The WAL of the first backup is damaged after it was received. The manifest has no checksums for it.
//
//planted:bug backup-wal-damaged postgresql aimed
//planted:wrap server.receiveBackup
func damageWAL(s *server, ctx context.Context) error {
	return afterBackup(ctx, s, func() error {
		paths, err := filepath.Glob(s.path("pg_wal/0*"))
		if err != nil || !trigger.Fire() {
			return err
		}
		for _, path := range paths {
			data, err := os.ReadFile(path)
			trigger.Must(err)
			trigger.Overwrite(data, "key-")
			trigger.Must(os.WriteFile(path, data, 0o600))
		}
		return nil
	})
}
