package driver

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/rpc/spelling"
	storev1 "github.com/naradctl/naradctl-plane/proto/naradstore/v1"
	"github.com/naradctl/naradctl-plane/proto/naradstore/v1/storev1connect"
)

// Handler serves d and the optional interfaces that it implements. Listen on loopback, or on a unix socket that only
// the agent can open. The handler serializes the calls that change a partition, and rejects those that arrive late.
func Handler(d Driver) http.Handler {
	server := connect.NewServer()
	s := &service{driver: d, partitions: map[string]*callOrder{}}
	storev1connect.RegisterStoreServiceHandler(server, s)
	storev1connect.RegisterOptionalServiceHandler(server, s)
	storev1connect.RegisterAuditServiceHandler(server, s)
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxMessageBytes),
		connecthttp.WithCodecs(spelling.Codecs()...))
	return mux
}

type service struct {
	driver  Driver
	sources endpoints

	mu         sync.Mutex
	partitions map[string]*callOrder
}

// callOrder serializes one partition's calls, and remembers their highest sequence number.
type callOrder struct {
	sync.Mutex
	highest uint64
}

// request is implemented by every request that names a partition.
type request interface {
	GetPartition() string
	GetDirectory() string
}

// orderedRequest is a request that changes a partition's state.
type orderedRequest interface {
	request
	GetSequence() uint64
}

func partitionOf(r request) (Partition, error) {
	p := Partition{Name: r.GetPartition(), Directory: r.GetDirectory()}
	if p.Name == "" || !filepath.IsAbs(p.Directory) {
		return p, connect.Errorf(connect.CodeInvalidArgument,
			"partition %q in directory %q: a name and an absolute path are required", p.Name, p.Directory)
	}
	return p, nil
}

// inOrder calls fn under the partition's lock, unless a call with a higher sequence number has already run.
func (s *service) inOrder(r orderedRequest, fn func(Partition) error) error {
	p, err := partitionOf(r)
	if err != nil {
		return err
	}
	s.mu.Lock()
	o := s.partitions[p.Name]
	if o == nil {
		o = &callOrder{}
		s.partitions[p.Name] = o
	}
	s.mu.Unlock()
	o.Lock()
	defer o.Unlock()
	if r.GetSequence() < o.highest {
		return connect.Errorf(connect.CodeAborted, "partition %s: call %d is late, call %d has already run",
			p.Name, r.GetSequence(), o.highest)
	}
	o.highest = r.GetSequence()
	return toConnectError(fn(p))
}

// toConnectError wraps a driver's error in a Connect error, because Connect hides the messages of other errors from the
// caller.
func toConnectError(err error) error {
	var already *connect.Error
	if err == nil || errors.As(err, &already) {
		return err
	}
	if errors.Is(err, errors.ErrUnsupported) {
		return connect.NewError(connect.CodeUnimplemented, err.Error()).WithCause(err)
	}
	return connect.NewError(connect.CodeUnknown, err.Error()).WithCause(err)
}

// Describe implements storev1connect.StoreServiceHandler.
func (s *service) Describe(ctx context.Context, _ *storev1.DescribeRequest) (*storev1.DescribeResponse, error) {
	d, err := s.driver.Describe(ctx)
	return &storev1.DescribeResponse{
		Version: d.Version, Needs: d.Needs, Started: d.Started, Features: features(s.driver),
		Address: strings.ToValidUTF8(d.Address, "?"), // invalid UTF-8 would fail the whole call
	}, toConnectError(err)
}

// Open implements storev1connect.StoreServiceHandler.
func (s *service) Open(ctx context.Context, r *storev1.OpenRequest) (*storev1.OpenResponse, error) {
	return &storev1.OpenResponse{}, s.inOrder(r, func(p Partition) error { return s.driver.Open(ctx, p, r.GetFresh()) })
}

// Freeze implements storev1connect.StoreServiceHandler.
func (s *service) Freeze(ctx context.Context, r *storev1.FreezeRequest) (*storev1.FreezeResponse, error) {
	res := &storev1.FreezeResponse{}
	return res, s.inOrder(r, func(p Partition) (err error) {
		res.Position, err = s.driver.Freeze(ctx, p)
		return err
	})
}

// Close implements storev1connect.StoreServiceHandler.
func (s *service) Close(ctx context.Context, r *storev1.CloseRequest) (*storev1.CloseResponse, error) {
	return &storev1.CloseResponse{}, s.inOrder(r, func(p Partition) error { return s.driver.Close(ctx, p) })
}

// Check implements storev1connect.StoreServiceHandler.
func (s *service) Check(ctx context.Context, r *storev1.CheckRequest) (*storev1.CheckResponse, error) {
	res := &storev1.CheckResponse{}
	return res, s.inOrder(r, func(p Partition) (err error) {
		res.Position, err = s.driver.Check(ctx, p)
		return err
	})
}

// Files implements storev1connect.StoreServiceHandler.
func (s *service) Files(ctx context.Context, r *storev1.FilesRequest) (*storev1.FilesResponse, error) {
	p, err := partitionOf(r)
	if err != nil {
		return nil, err
	}
	f, err := s.driver.Files(ctx, p, time.Duration(r.GetHoldSeconds())*time.Second)
	return &storev1.FilesResponse{Sealed: f.Sealed, Appended: f.Appended, Omitted: f.Omitted}, toConnectError(err)
}
