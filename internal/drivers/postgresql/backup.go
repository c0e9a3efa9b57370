package postgresql

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// manifestFile lists the size and the checksum of each file of a base backup, as the source's server has read it.
const manifestFile = "backup_manifest"

// backupPrograms are the programs that a standby's initial copy needs. Some distributions package them separately.
var backupPrograms = []string{"pg_basebackup", "pg_verifybackup", "initdb"}

// missingBackupProgram returns the path of a program in backupPrograms that is not installed, or "".
func (s *server) missingBackupProgram() string {
	for _, program := range backupPrograms {
		if path := filepath.Join(s.Bin, program); !dbhost.Exists(path) {
			return path
		}
	}
	return ""
}

func (s *server) startBackup(ctx context.Context, from driver.Upstream, source spec) error {
	s.memory.reset()
	s.memory.final, s.memory.starts = nil, 0
	if err := s.inherit(ctx, source); err != nil {
		return err
	}
	if err := s.account.MakeDir(s.Dir); err != nil {
		return err
	}
	if err := s.openRelay(from, source); err != nil {
		return err
	}
	relay, reads := s.memory.relay, new(readErrors)
	relay.Observe(reads.observe)
	s.memory.backup = startTask(func(ctx context.Context) error {
		defer relay.Observe(nil)
		return reads.explain(s.baseBackup(ctx))
	})
	return nil
}

// baseBackup copies the source. Saving the state is its last step, and marks the copy as complete.
func (s *server) baseBackup(ctx context.Context) error {
	began := time.Now()
	if err := s.receiveBackup(ctx); err != nil {
		return err
	}
	s.memory.verification.Store(&verification{began: time.Now(), limit: time.Since(began)})
	defer s.memory.verification.Store(nil)
	// The check reads from the page cache while the sync waits for the disk.
	group, either := errgroup.WithContext(ctx)
	group.Go(func() error { return s.verifyBackup(either) })
	group.Go(func() error {
		_, err := s.run(either, "initdb", "--sync-only", "--pgdata", s.Dir)
		return err
	})
	if err := group.Wait(); err != nil {
		return err
	}
	if err := errors.Join(s.account.Remove(s.path(dbhost.LogFile), copiedLog),
		s.account.Remove(s.path(manifestFile), checkedManifest), s.applyConfig(true)); err != nil {
		return err
	}
	if s.Settings["data_directory_mode"] == "0750" {
		if err := s.account.Do(func() error { return os.Chmod(s.Dir, 0o750) }); err != nil {
			return err
		}
	}
	s.Phase = syncing
	return s.save()
}

// receiveBackup writes the files and their manifest, and does not sync them.
func (s *server) receiveBackup(ctx context.Context) error {
	_, err := s.run(ctx, "pg_basebackup", "--pgdata", s.Dir, "--dbname", s.conninfo(backupName), "--no-password",
		"--checkpoint", "fast", "--wal-method", "stream", "--no-slot", "--write-recovery-conf", "--no-sync",
		"--manifest-checksums", "CRC32C", "--status-interval", "1", "--label", backupLabel)
	return err
}

// verifyBackup fails if a file is missing, damaged or extra. It must run before the driver changes any. It skips the
// WAL, because replay checks each record and requests an invalid one from the source again.
func (s *server) verifyBackup(ctx context.Context) error {
	// pg_basebackup receives the manifest under a temporary name, and so replaces a stray file of that name.
	_, err := s.run(ctx, "pg_verifybackup", "--no-parse-wal", "--exit-on-error", "--ignore", manifestFile+".tmp", s.Dir)
	if err != nil {
		return fmt.Errorf("the base backup has failed the check against its manifest: %w", err)
	}
	return nil
}

// verification is the check of a received backup. Nothing crosses the tunnel meanwhile, and older versions report no
// progress, so the time counts as progress until it exceeds that of the transfer.
type verification struct {
	began time.Time
	limit time.Duration
}

// progress returns the seconds that the verification has run, up to its limit, or zero if v is nil.
func (v *verification) progress() uint64 {
	if v == nil {
		return 0
	}
	return uint64(min(time.Since(v.began), v.limit) / time.Second)
}
