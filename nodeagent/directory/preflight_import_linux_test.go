package directory

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/linestore"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// creatingDriver creates a missing shard on every open, as most engines do by default.
type creatingDriver struct {
	linestore.Store
	hangs bool
}

func (d *creatingDriver) Open(ctx context.Context, p driver.Partition, _ bool) error {
	return d.Store.Open(ctx, p, true)
}

func (d *creatingDriver) Files(ctx context.Context, _ driver.Partition, _ time.Duration) (driver.Files, error) {
	if d.hangs {
		<-ctx.Done()
	}
	return driver.Files{Omitted: []string{"LOCK"}}, ctx.Err()
}

func importingStore(t *testing.T, root string, d driver.Driver) *Store {
	s, err := Open(Options{
		Dir: root, Driver: d, Unwatched: true,
		Name:  func(cluster.PartitionID) (string, bool) { return linesPartition.Name, true },
		Topic: func(cluster.TopicID) (cluster.Topic, bool) { return cluster.Topic{Imported: true}, true },
	})
	must.OK(t, err)
	return s
}

func shardWithFile(t *testing.T, name string) string {
	dir := t.TempDir()
	must.OK(t, os.WriteFile(filepath.Join(dir, name), []byte("key\n"), 0o600))
	return dir
}

func TestImportedShardIsNeverOpenedEmpty(t *testing.T) {
	for _, lost := range []string{"", linestore.DataFile} {
		d, root, dir := &creatingDriver{}, t.TempDir(), shardWithFile(t, linestore.DataFile)
		lost, hidden := filepath.Join(dir, lost), filepath.Join(t.TempDir(), "hidden")
		for _, when := range []string{"before the first open", "after a restart"} {
			must.OK(t, os.Rename(lost, hidden))
			s := importingStore(t, root, d)
			must.OK(t, s.CreateAt(part, topicID, dir))
			if err := s.Open(part, 1); err == nil || exists(lost) {
				t.Fatalf("%s was lost %s: %v", lost, when, err)
			}
			must.OK(t, os.Rename(hidden, lost))
			must.OK(t, s.Open(part, 1))
			must.OK(t, d.Read(t.Context(), linesPartition, "key"))
		}
	}
}

func TestReleasedShardStaysClosed(t *testing.T) {
	for _, opened := range []bool{false, true} {
		d, root, dir := &creatingDriver{}, t.TempDir(), shardWithFile(t, linestore.DataFile)
		s := importingStore(t, root, d)
		must.OK(t, s.CreateAt(part, topicID, dir))
		if opened {
			must.OK(t, s.Open(part, 1))
		}
		_, err := s.Release(part)
		must.OK(t, err)
		s = importingStore(t, root, d)
		must.OK(t, s.Open(part, 1))
		if d.Read(t.Context(), linesPartition, "key") == nil {
			t.Error("the released shard is served")
		}
		must.OK(t, s.Quarantine(part, topicID))
		has(t, filepath.Join(dir, linestore.DataFile), "key\n")
		if got := s.Released(); !slices.Equal(got, []string{dir}) {
			t.Errorf("the released directories are %v", got)
		}
	}
}

func TestInspectionOfShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &creatingDriver{}
		s := importingStore(t, t.TempDir(), d)
		dirs := map[uint32]string{0: shardWithFile(t, "data"), 1: shardWithFile(t, "LOCK"), 2: t.TempDir() + "/gone"}
		if found, err := s.InspectShards(t.Context(), "db", dirs); err != nil || found[0].Err != nil ||
			found[1].Err == nil || found[2].Err == nil {
			t.Errorf("got %v, %v", found, err)
		}
		must.OK(t, os.Truncate(dirs[0]+"/data", 0))
		if found, _ := s.InspectShards(t.Context(), "db", dirs); len(found[0].Hindrances) != 1 {
			t.Errorf("no warning about a file of zero bytes: %v", found[0])
		}
		d.hangs = true
		begun := time.Now()
		if found, err := s.InspectShards(t.Context(), "db", dirs); err == nil || found[2].Err == nil ||
			time.Since(begun) > driverSilenceLimit {
			t.Errorf("with a hung driver, after %s: %v, %v", time.Since(begun), found, err)
		}
	})
}

func TestImportOfAQuarantinedCopy(t *testing.T) {
	for _, movedAway := range []bool{false, true} {
		s := importingStore(t, t.TempDir(), &creatingDriver{})
		must.OK(t, s.Create(part, topicID))
		must.OK(t, s.Open(part, 1))
		if movedAway {
			must.OK(t, s.Freeze(t.Context(), part, store.FreezeToken{MoveID: 8, Handoff: 1}))
		}
		must.OK(t, s.Quarantine(part, topicID))
		dir := s.Where(store.Copy{Partition: part, Place: store.Quarantined, Identity: topicID})
		found, _ := s.InspectShards(t.Context(), "db", map[uint32]string{0: dir})
		if refused := found[0].Err != nil; refused != movedAway {
			t.Errorf("moved away: %t; got %v", movedAway, found[0].Err)
		}

		// A decommission must name the directory once it is the only copy of a released shard.
		again := cluster.PartitionID{Topic: 100}
		must.OK(t, s.CreateAt(again, 100, dir))
		_, err := s.Release(again)
		must.OK(t, err)
		must.OK(t, s.Quarantine(again, 100))
		if got := s.Released(); !slices.Equal(got, []string{dir}) {
			t.Errorf("the released directories are %v", got)
		}
	}
}
