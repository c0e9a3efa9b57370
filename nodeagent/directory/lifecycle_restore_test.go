package directory

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// restoreDriver is an external driver of one partition.
type restoreDriver struct {
	describer
	served       string
	check, close func(context.Context) error
}

func (d *restoreDriver) Open(_ context.Context, p driver.Partition, _ bool) error {
	d.served = p.Directory
	return nil
}

func (d *restoreDriver) Close(ctx context.Context, _ driver.Partition) error {
	d.served = ""
	return d.close(ctx)
}

func (d *restoreDriver) Check(ctx context.Context, _ driver.Partition) (uint64, error) {
	return 0, d.check(ctx)
}

func (*restoreDriver) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{}, nil
}

func TestAShardReopensUnlessItsBackupReplacesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pass := func(context.Context) error { return nil }
		hang := func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		shard, backup := t.TempDir(), t.TempDir()
		for _, dir := range []string{shard, backup} {
			must.OK(t, os.WriteFile(filepath.Join(dir, "table"), []byte("rows"), 0o600))
		}
		d := &restoreDriver{check: pass, close: pass}
		name := func(cluster.PartitionID) (string, bool) { return "kv/0", true }
		s := must.Get(Open(Options{Dir: t.TempDir(), Driver: d, Unwatched: true, Name: name}))
		defer s.Shutdown()
		must.OK(t, errors.Join(s.CreateAt(part, 1, shard), s.Open(part, 1)))
		check := func(passes bool) {
			t.Helper()
			if _, _, err := s.InspectRestored(t.Context(), "kv/0", backup); (err == nil) != passes {
				t.Fatalf("the check returned %v", err)
			}
		}
		opens := func(when string, want bool) {
			t.Helper()
			s.Look()
			if err := s.Open(part, 1); (err == nil) != want || (d.served == shard) != want {
				t.Fatalf("%s: Open returned %v, and the driver serves %q", when, err, d.served)
			}
		}

		check(true)
		if exists(filepath.Join(shard, "table")) {
			t.Error("the closed copy is not fenced")
		}
		opens("before the leader's commit", false)
		<-time.After(commitWait + time.Second)
		opens("without a commit", true)

		d.close = func(context.Context) error { return errors.New("the reply was lost") }
		check(false)
		d.close = pass
		opens("after a failed Close", true)

		d.check = func(ctx context.Context) error {
			opens("during the check", false)
			d.close = hang
			return hang(ctx)
		}
		check(false)
		opens("while the driver hangs", false)
		d.close = pass
		opens("after the driver has recovered", true)

		staging := must.Get(s.Stage(t.Context(), part, 9))
		defer staging.Close()
		backup, d.check = filesIn(s.root.dir(part, staged(9))).data, pass
		must.OK(t, os.WriteFile(filepath.Join(backup, "table"), []byte("rows"), 0o600))
		check(true)
		if err := staging.Write(treeName, 0, nil); cluster.ReasonOf(err) != cluster.ReasonBlocked {
			t.Errorf("a move continues on files that the check may have changed: %v", err)
		}
	})
}
