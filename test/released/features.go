package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

const (
	followerTopic = "orders-copy"
	// tenantsTopic is kept by the directory store of the same name, one SQLite database per partition.
	tenantsTopic = "tenants"
	tenantRows   = 20
	// tokenFile and etcdDir are in the archive.
	tokenFile = "token"
	etcdDir   = "etcd-1"
)

// tenantMoves holds, per partition, the fault point at which its move is interrupted. The first one is not moved.
var tenantMoves = []string{"", faults.MoveFileStaged, faults.MoveInstalled}

// services are the processes that a set needs in addition to controllers and agents.
type services struct {
	etcd    *harness.Etcd
	tenants map[string]stores.Store // by agent
	sockets string
}

// startEtcd runs a single member with its data in dir, and returns its endpoint.
func (s *services) startEtcd(ctx context.Context, dir string) ([]string, error) {
	binary, err := harness.BuildEtcd()
	if err != nil {
		return nil, err
	}
	if s.etcd, err = harness.StartEtcd(ctx, binary, dir, 1); err != nil {
		return nil, err
	}
	return s.etcd.Endpoints, nil
}

// startTenants runs the example store of a source tree for one agent, and returns that agent's arguments.
func (s *services) startTenants(source, agent string) (args []string, err error) {
	if s.tenants == nil {
		s.tenants = map[string]stores.Store{}
		// Socket paths must be short.
		if s.sockets, err = os.MkdirTemp("", "golden-"); err != nil {
			return nil, err
		}
	}
	examples := stores.Examples(filepath.Join(source, "deploy", "stores"))
	store, err := stores.NewTenants(examples, filepath.Join(s.sockets, agent))
	if err != nil {
		return nil, err
	}
	s.tenants[agent] = store
	return []string{"--stores", tenantsTopic + "=" + store.Driver()}, nil
}

func (s *services) dialTenant(ctx context.Context, agent string, index int) (stores.Conn, error) {
	return s.tenants[agent].Dial(ctx, fmt.Sprintf("%s/%d", tenantsTopic, index))
}

func (s *services) kill() (err error) {
	for _, store := range s.tenants {
		err = errors.Join(err, store.Stop())
	}
	if s.etcd != nil {
		err = errors.Join(err, s.etcd.Stop())
	}
	return errors.Join(err, os.RemoveAll(s.sockets))
}

func (s *Stage) addGrants(ctx context.Context) error {
	if err := s.command(ctx, "cluster", "access", "grant", "shop", "--produce", topic); err != nil {
		return err
	}
	token, err := s.cluster.CLI(ctx, "cluster", "access", "grant", "monitoring", "--role", "viewer", "--token")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(s.Dir, tokenFile), []byte(token), 0o600)
}

// addFollower creates a following topic and waits until it has caught up.
func (s *Stage) addFollower(ctx context.Context) error {
	if err := s.command(ctx, "topic", "create", followerTopic, "--follow", topic); err != nil {
		return err
	}
	seen := 0
	return harness.Poll(ctx, "the follower catches up", func() error {
		resp, err := s.cluster.Data(s.cluster.Agents[0].Address).Consume(ctx, &nodev1.ConsumeRequest{
			Topic: followerTopic, Group: group, MaxRecords: settled, VisibilityTimeout: durationpb.New(time.Hour),
		})
		seen += len(resp.GetRecords())
		return errors.Join(err, harness.Check(seen == settled, "it has %d records", seen))
	})
}

// addTenants fills the directory store's partitions and interrupts their moves.
func (s *Stage) addTenants(ctx context.Context) error {
	count := fmt.Sprint(len(tenantMoves))
	err := harness.Poll(ctx, "the agents report their store", func() error {
		return s.command(ctx, "topic", "create", tenantsTopic, "--store", tenantsTopic, "--partitions", count)
	})
	if err != nil {
		return err
	}
	if err := s.cluster.API.AwaitOpen(ctx, tenantsTopic); err != nil {
		return err
	}
	assignments, err := s.cluster.API.Assignments(ctx, tenantsTopic)
	if err != nil {
		return err
	}
	for i, a := range assignments {
		conn, err := s.services.dialTenant(ctx, a.GetOwner(), i)
		for row := 0; row < tenantRows && err == nil; row++ {
			err = conn.Write(ctx, i*tenantRows+row)
		}
		if err != nil {
			return err
		}
		owner := s.cluster.Process(a.GetOwner())
		if tenantMoves[i] != "" {
			owner = s.cluster.Agents[(slices.Index(s.cluster.Agents, owner)+1)%len(s.cluster.Agents)]
			if err := s.interruptTenantMove(ctx, a.GetPartition().GetTopicId(), uint32(i), owner); err != nil {
				return err
			}
		}
		s.set.TenantOwners = append(s.set.TenantOwners, owner.Name)
	}
	return nil
}

func (s *Stage) interruptTenantMove(ctx context.Context, topicID uint64, index uint32, to *harness.Process) error {
	record := filepath.Join(s.Dir, fmt.Sprintf("struck-tenant-%d", index))
	arm := harness.Arm{Point: tenantMoves[index], Action: "block", TopicID: topicID, Index: &index, Record: record}
	if err := harness.ArmFault(ctx, to, arm); err != nil {
		return err
	}
	if _, err := s.cluster.API.StartMove(ctx, tenantsTopic, index, to.Name); err != nil {
		return err
	}
	return harness.Poll(ctx, "the tenant's move reaches "+arm.Point, func() error {
		_, err := harness.Struck(record)
		return err
	})
}
