package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// stories lists the state in which each partition is left, by index. If a point is named, the move's destination blocks
// there, or the owner if there is no move.
var stories = []struct {
	text, point string
	moves       bool
}{
	{"at rest", "", false},
	{"moved, its source keeps a copy", "", true},
	{"partly copied", faults.MoveFileStaged, true},
	{"frozen", faults.MoveFrozen, true},
	{"copied whole, not flipped", faults.MoveInstalled, true},
	{"flipped, not opened", faults.MoveFlipped, true},
	{"with a hidden tail", faults.AppendSynced, false},
}

const (
	// settled records are written before the stories start, and late ones afterwards. Some late ones stay in the
	// ingress queues.
	settled, late = 700, 140
	recordSize    = 100
)

// Stage records a golden set.
type Stage struct {
	// Release and Faults are the version's binaries, Source is its source.
	Release, Faults, Source string
	// Dir is the working directory. The set is written to Out, under Name.
	Dir, Out, Name string
	// Etcd selects the etcd backend.
	Etcd bool

	services services
	cluster  *harness.Cluster
	set      *Set
}

func makeSet(ctx context.Context, args []string) (err error) {
	s, flags := &Stage{}, flag.NewFlagSet("golden", flag.ExitOnError)
	flags.StringVar(&s.Release, "release", "bin/naradctl-plane", "the version's `binary`")
	flags.StringVar(&s.Faults, "faults", "bin/naradctl-plane-faults", "its `binary` with fault points")
	flags.StringVar(&s.Source, "source", ".", "`directory` of its source")
	flags.StringVar(&s.Out, "out", "test/released/testdata", "`directory` for the set")
	flags.StringVar(&s.Name, "name", "", "name of the set: the version's commit")
	flags.BoolVar(&s.Etcd, "etcd", false, "use the etcd backend")
	_ = flags.Parse(args) // exits on an error
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	if s.Dir, err = os.MkdirTemp("", "naradctl-plane-golden-"); err != nil {
		return err
	}
	if err := s.Make(ctx); err != nil {
		return fmt.Errorf("%w (directories and logs are in %s)", err, s.Dir)
	}
	fmt.Println("wrote", filepath.Join(s.Out, s.Name+".tar.gz"), "and .json")
	return os.RemoveAll(s.Dir)
}

// Make runs a cluster, brings each partition into its story's state, kills all daemons and archives their directories.
func (s *Stage) Make(ctx context.Context) (err error) {
	release, err := reserve()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()
	s.set = &Set{Partitions: make([]Partition, len(stories)), Etcd: s.Etcd}
	if s.set.Formats, err = FormatsOf(s.Source); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.services.kill()) }()
	names := []string{backupFile, tokenFile}
	var endpoints []string
	if s.Etcd {
		names = append(names, etcdDir)
		if endpoints, err = s.services.startEtcd(ctx, s.Dir); err != nil {
			return err
		}
	}
	s.cluster, err = harness.New(harness.Options{
		Etcd: endpoints,
		Dir:  s.Dir, Release: s.Release, Faults: s.Faults, FaultsFor: func(string) bool { return true }, Place: place,
		AgentArgs: []string{"--segment-bytes", "4096", "--reroute-after", "1m", "--min-disk-free", "0"},
	})
	if err != nil {
		return err
	}
	defer s.cluster.KillAll()
	for _, step := range []func(context.Context) error{
		s.start, s.settle, s.addGrants, s.addFollower, s.addTenants, s.applyStories, s.produceLate, s.backup,
		s.recordState,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	s.cluster.KillAll()
	if err := s.services.kill(); err != nil {
		return err
	}
	if s.set.DatabaseForm, err = databaseForm(s.Dir); err != nil {
		return err
	}
	for _, p := range slices.Concat(s.cluster.Controllers, s.cluster.Agents) {
		names = append(names, p.Name)
	}
	return errors.Join(pack(filepath.Join(s.Out, s.Name+".tar.gz"), s.Dir, names), s.set.write(s.Out, s.Name))
}

func (s *Stage) start(ctx context.Context) error {
	if err := s.cluster.Start(ctx); err != nil {
		return err
	}
	for i := range 3 {
		name := fmt.Sprintf("agent-%d", i+4)
		args, err := s.services.startTenants(s.Source, name)
		if err != nil {
			return err
		}
		if _, err := s.cluster.AddAgent(ctx, name, args...); err != nil {
			return err
		}
	}
	// The set should contain everything that the version can store.
	if err := s.command(ctx, "cluster", "upgrade", "--finish"); err != nil {
		return err
	}
	err := s.cluster.API.UpdateSettings(ctx, &planev1.Settings{
		RebalancePaused: new(true), ReclaimAfter: durationpb.New(time.Hour), HandoffTtl: durationpb.New(time.Hour),
		ForcePromoteAfter: durationpb.New(0),
	})
	if err != nil {
		return err
	}
	if _, err := s.cluster.API.CreateTopic(ctx, topic, uint32(len(stories))); err != nil {
		return err
	}
	return s.cluster.API.AwaitOpen(ctx, topic)
}

// settle produces the first records, notes where they are, and acknowledges the first half and the last one of each
// partition.
func (s *Stage) settle(ctx context.Context) error {
	if err := s.produce(ctx, 0, settled); err != nil {
		return err
	}
	data := s.cluster.Data(s.cluster.Agents[0].Address)
	var receipts [][]string
	for range s.set.Partitions {
		receipts = append(receipts, nil)
	}
	for seen := 0; seen < settled; {
		resp, err := data.Consume(ctx, &nodev1.ConsumeRequest{
			Topic: topic, Group: group, MaxRecords: settled, MaxBytes: 1 << 20, Wait: durationpb.New(time.Second),
			VisibilityTimeout: durationpb.New(time.Hour),
		})
		if err != nil {
			return err
		}
		for _, r := range resp.GetRecords() {
			p := &s.set.Partitions[r.GetPartition()]
			if r.GetOffset() != uint64(len(p.Records)) {
				return fmt.Errorf("partition %d gave offset %d after %d records",
					r.GetPartition(), r.GetOffset(), len(p.Records))
			}
			p.Records = append(p.Records, number(r.GetValue()))
			receipts[r.GetPartition()] = append(receipts[r.GetPartition()], r.GetReceipt())
			seen++
		}
	}
	for i := range receipts {
		half := receipts[i][:len(receipts[i])/2]
		ahead := receipts[i][len(receipts[i])-1:]
		if resp, err := data.Ack(ctx, &nodev1.AckRequest{
			Topic: topic, Receipts: slices.Concat(half, ahead),
		}); err != nil || len(resp.GetErrors()) > 0 {
			return fmt.Errorf("acknowledge half of partition %d: %w %v", i, err, resp)
		}
		s.set.Partitions[i].Committed, s.set.Partitions[i].Ahead = uint64(len(half)), s.set.Formats[aheadFormat] != ""
	}
	return nil
}

// applyStories brings each partition into its story's state.
func (s *Stage) applyStories(ctx context.Context) error {
	as, err := s.cluster.API.Assignments(ctx, topic)
	if err != nil {
		return err
	}
	for i, story := range stories {
		at := s.cluster.Process(as[i].GetOwner())
		if story.moves {
			at = s.cluster.Agents[(slices.Index(s.cluster.Agents, at)+1)%len(s.cluster.Agents)]
		}
		index := uint32(i)
		record := filepath.Join(s.Dir, fmt.Sprintf("struck-%d", i))
		if story.point != "" {
			arm := harness.Arm{Point: story.point, Action: "block", TopicID: as[i].GetPartition().GetTopicId(),
				Index: &index, Record: record}
			if !story.moves {
				arm.Action, arm.Times = "error", 1<<30
			}
			if err := harness.ArmFault(ctx, at, arm); err != nil {
				return err
			}
		}
		if story.moves {
			if _, err := s.cluster.API.StartMove(ctx, topic, index, at.Name); err != nil {
				return err
			}
		}
		err := harness.Poll(ctx, fmt.Sprintf("partition %d is %s", i, story.text), func() error {
			if story.point != "" && story.moves {
				_, err := harness.Struck(record)
				return err
			}
			now, err := s.cluster.API.Assignments(ctx, topic)
			if err != nil || story.moves && (now[i].GetOwner() != at.Name || !now[i].GetOpened()) {
				return errors.Join(err, errors.New("not yet"))
			}
			return nil
		})
		if err != nil {
			return err
		}
		s.set.Partitions[i].Story = story.text
	}
	return nil
}

// produceLate produces the late records and waits until the ingress queues hold only those that cannot be delivered.
func (s *Stage) produceLate(ctx context.Context) error {
	if err := s.produce(ctx, settled, settled+late); err != nil {
		return err
	}
	s.set.Acknowledged = settled + late
	stuck, since := uint64(0), time.Now()
	return harness.Poll(ctx, "the ingress queues hold what can't leave them", func() error {
		members, err := s.cluster.API.Members(ctx)
		if err != nil {
			return err
		}
		n := uint64(0)
		for _, m := range members {
			n += m.GetIngressRecords()
		}
		if n != stuck {
			stuck, since = n, time.Now()
		}
		if n == 0 || time.Since(since) < 3*time.Second {
			return fmt.Errorf("they hold %d", n)
		}
		return nil
	})
}

func (s *Stage) backup(ctx context.Context) error {
	return s.command(ctx, "cluster", "snapshot", "save", filepath.Join(s.Dir, backupFile))
}

func (s *Stage) command(ctx context.Context, args ...string) error {
	_, err := s.cluster.CLI(ctx, args...)
	return err
}

// recordState records the controllers' final state.
func (s *Stage) recordState(ctx context.Context) error {
	as, err := s.cluster.API.Assignments(ctx, topic)
	if err != nil {
		return err
	}
	for i, a := range as {
		s.set.Partitions[i].Owner, s.set.Partitions[i].Target = a.GetOwner(), a.GetTarget()
	}
	s.set.Revision, s.set.StateHash, err = harness.OneState(ctx, s.cluster.Controllers)
	return err
}

// produce produces the records [from, to), spread over agents and partitions.
func (s *Stage) produce(ctx context.Context, from, to uint64) error {
	for ; from < to; from += 10 {
		req := &nodev1.ProduceRequest{Topic: topic}
		for i := from; i < from+10; i++ {
			req.Records = append(req.Records, &nodev1.ProduceRecord{
				Key: fmt.Appendf(nil, "key-%d", i%97), Value: harness.Value(make([]byte, recordSize), 0, i),
			})
		}
		if _, err := s.cluster.Data(s.cluster.Agents[from/10%3].Address).Produce(ctx, req); err != nil {
			return fmt.Errorf("produce: %w", err)
		}
	}
	return nil
}
