package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

const sets = "testdata"

// TestEveryFormatHasASet requires a golden set for the current formats, so that later versions are tested against them.
func TestEveryFormatHasASet(t *testing.T) {
	present, err := FormatsOf("../..")
	if err != nil {
		t.Fatal(err)
	}
	names, err := Names(sets)
	if err != nil || len(names) == 0 {
		t.Fatalf("no sets: %v", err)
	}
	written := map[string][]string{}
	for _, name := range names {
		s, err := Read(sets, name)
		if err != nil {
			t.Fatal(err)
		}
		for format, value := range s.Formats {
			written[format] = append(written[format], value)
		}
	}
	for _, format := range Formats {
		if present[format] == "" {
			t.Errorf("the constant %s is gone: it says how something is stored, so formats.go has to know its new name",
				format)
		}
	}
	for _, format := range slices.Sorted(maps.Keys(present)) {
		if !slices.Contains(written[format], present[format]) {
			t.Errorf("%s is %s, and no set was written with that, only with %v: "+
				"run \"make golden\" and commit the new set beside the old ones",
				format, present[format], written[format])
		}
	}
}

// opened is a golden set running on the current version.
type opened struct {
	*testing.T
	ctx      context.Context
	dir      string
	set      *Set
	cluster  *harness.Cluster
	services services
}

// TestReleasedDataOpensWhole opens the data that each release left when it was killed. The controllers' state, every
// record's offset and the groups' positions must be intact, the interrupted moves must finish, and the backup must
// restore. The sets run in turn, because their data records the same addresses.
func TestReleasedDataOpensWhole(t *testing.T) {
	need.Slow(t)
	names, err := Names(sets)
	if err != nil {
		t.Fatal(err)
	}
	binary, err := harness.Build(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			o := open(t, name, binary)
			o.state()
			o.agents()
			o.audit()
			o.movesEnd()
			if len(o.set.TenantOwners) > 0 {
				o.checkFollower()
				o.checkTenants()
				o.checkGrants()
			}
			o.sameFiles()
			o.must(o.cluster.Stop())
			o.backup()
		})
	}
}

func open(t *testing.T, name, binary string) *opened {
	release, err := reserve()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	o := &opened{T: t, ctx: ctx, dir: t.TempDir()}
	o.set, err = Read(sets, name)
	o.must(err)
	o.must(unpack(filepath.Join(sets, name+".tar.gz"), o.dir))
	o.rebindInodes()
	t.Cleanup(func() { o.must(o.services.kill()) })
	options := harness.Options{Dir: o.dir, Release: binary, Place: place, AgentArgs: []string{"--min-disk-free", "0"}}
	options.KeepDiskMarks = true // until the state has been compared
	if o.set.Etcd {
		options.Etcd, err = o.services.startEtcd(ctx, o.dir)
		o.must(err)
	}
	o.cluster, err = harness.New(options)
	o.must(err)
	t.Cleanup(func() {
		o.cluster.KillAll()
		if t.Failed() {
			t.Log(o.cluster.Logs())
		}
		cancel()
		if err := release(); err != nil {
			t.Error(err)
		}
	})
	return o
}

func (o *opened) must(err error) {
	o.Helper()
	if err != nil {
		o.Fatal(err)
	}
}

// state starts only the controllers, and compares their state with the recorded one.
func (o *opened) state() {
	o.Helper()
	o.must(o.cluster.Start(o.ctx))
	revision, hash, err := harness.OneState(o.ctx, o.cluster.Controllers)
	o.must(err)
	if revision != o.set.Revision || hash != o.set.StateHash {
		o.Errorf("the controllers have state %s at revision %d, had %s at %d",
			hash, revision, o.set.StateHash, o.set.Revision)
	}
	as, err := o.cluster.API.Assignments(o.ctx, topic)
	o.must(err)
	for i, p := range o.set.Partitions {
		if as[i].GetOwner() != p.Owner || as[i].GetTarget() != p.Target {
			o.Errorf("partition %d (%s): owner %q, target %q, want %q and %q",
				i, p.Story, as[i].GetOwner(), as[i].GetTarget(), p.Owner, p.Target)
		}
	}
}

func (o *opened) agents() {
	o.Helper()
	o.must(o.cluster.TurnDiskMarksOff(o.ctx))
	for i := range 3 {
		name := fmt.Sprintf("agent-%d", i+4)
		var args []string
		var err error
		if len(o.set.TenantOwners) > 0 {
			args, err = o.services.startTenants("../..", name)
			o.must(err)
		}
		_, err = o.cluster.AddAgent(o.ctx, name, args...)
		o.must(err)
	}
	o.must(o.cluster.API.UpdateSettings(o.ctx, &planev1.Settings{
		HandoffTtl: durationpb.New(5 * time.Second), ReclaimAfter: durationpb.New(0),
	}))
}

// audit reads all records, both as the existing group and as a new one.
func (o *opened) audit() {
	o.Helper()
	fresh := o.consume(topic, "audit", func(seen map[uint64]bool) bool {
		return uint64(len(seen)) == o.set.Acknowledged
	})
	for i, p := range o.set.Partitions {
		for offset, want := range p.Records {
			if got, ok := fresh[position{uint32(i), uint64(offset)}]; !ok || got != want {
				o.Fatalf("partition %d (%s): offset %d has record %d (%t), had %d", i, p.Story, offset, got, ok, want)
			}
		}
	}
	acked := map[uint64]bool{}
	for _, p := range o.set.Partitions {
		for _, n := range p.Records[:p.Committed] {
			acked[n] = true
		}
		if p.Ahead {
			acked[p.Records[len(p.Records)-1]] = true
		}
	}
	rest := o.consume(topic, group, func(seen map[uint64]bool) bool {
		return uint64(len(seen)+len(acked)) >= o.set.Acknowledged
	})
	for at, n := range rest {
		if acked[n] {
			o.Errorf("partition %d (%s): record %d at offset %d was acknowledged, and came again",
				at.partition, o.set.Partitions[at.partition].Story, n, at.offset)
		}
	}
}

// position is where a record is.
type position struct {
	partition uint32
	offset    uint64
}

// consume reads a group's records until enough returns true.
func (o *opened) consume(topic, group string, enough func(map[uint64]bool) bool) map[position]uint64 {
	o.Helper()
	out, seen := map[position]uint64{}, map[uint64]bool{}
	o.must(harness.Poll(o.ctx, "group "+group+" gets every record", func() error {
		resp, err := o.cluster.Data(o.cluster.Agents[0].Address).Consume(o.ctx, &nodev1.ConsumeRequest{
			Topic: topic, Group: group, MaxRecords: 1000, MaxBytes: 1 << 20, Wait: durationpb.New(time.Second),
			VisibilityTimeout: durationpb.New(time.Hour),
		})
		for _, r := range resp.GetRecords() {
			out[position{r.GetPartition(), r.GetOffset()}] = number(r.GetValue())
			seen[number(r.GetValue())] = true
		}
		if !enough(seen) {
			return errors.Join(err, fmt.Errorf("it has %d of %d; not asked: %v",
				len(seen), o.set.Acknowledged, resp.GetUnavailable()))
		}
		return nil
	}))
	return out
}

// movesEnd waits until only each partition's intended owner has a copy.
func (o *opened) movesEnd() {
	o.Helper()
	o.must(harness.Poll(o.ctx, "the moves end", func() error {
		as, err := o.cluster.API.Assignments(o.ctx, topic)
		if err != nil {
			return err
		}
		for i, p := range o.set.Partitions {
			want := p.Owner
			if p.Target != "" {
				want = p.Target
			}
			copies, err := filepath.Glob(filepath.Join(o.dir, "agent-*", "store", "partitions",
				fmt.Sprint(as[i].GetPartition().GetTopicId()), fmt.Sprint(i)))
			if err != nil || as[i].GetOwner() != want || as[i].GetTarget() != "" || !as[i].GetOpened() ||
				len(copies) != 1 {
				return errors.Join(err, fmt.Errorf("partition %d (%s) is to go to %s: %v, copies %v",
					i, p.Story, want, as[i], copies))
			}
		}
		return nil
	}))
}

// sameFiles checks that opening the set did not raise Pebble's format version.
func (o *opened) sameFiles() {
	o.Helper()
	form, err := databaseForm(o.dir)
	o.must(err)
	if form != o.set.DatabaseForm {
		o.Errorf("the databases have form %s, had %s", form, o.set.DatabaseForm)
	}
}

// backup restores the set's backup at the first controller's address.
func (o *opened) backup() {
	o.Helper()
	p := o.cluster.Controllers[0]
	p.DataDir = filepath.Join(o.dir, "restored")
	for _, args := range [][]string{
		{"show", filepath.Join(o.dir, backupFile)},
		{"restore", filepath.Join(o.dir, backupFile), "--data-dir", p.DataDir, "--name", p.Name,
			"--advertise", p.Address},
	} {
		if out, err := exec.CommandContext(o.ctx, p.Binary,
			append([]string{"cluster", "snapshot"}, args...)...).CombinedOutput(); err != nil {
			o.Fatalf("snapshot %v: %v: %s", args, err, out)
		}
	}
	p.Args = []string{"controller", "--name", p.Name, "--listen", p.Listen, "--data-dir", p.DataDir}
	o.must(p.Start())
	o.must(o.cluster.WaitReady(o.ctx, p))
	as, err := o.cluster.NewAPI([]string{p.Address}).Assignments(o.ctx, topic)
	o.must(err)
	if len(as) != len(o.set.Partitions) {
		o.Errorf("the restored cluster has %d partitions of %s, want %d", len(as), topic, len(o.set.Partitions))
	}
}
