package leader

import (
	"cmp"
	"context"
	"net"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// Length limits of client-supplied strings, in bytes.
const (
	maxText    = 1000
	maxStoreID = 100
	maxZone    = 200
	// MaxRequestID bounds a request ID, because the state machine stores the last 10,000.
	MaxRequestID = 128
)

type requestKey struct{}

// WithRequestID sets the deduplication ID for a request whose message has none.
func WithRequestID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, requestKey{}, id)
}

// RequestIDOf returns the ID set by WithRequestID, or "".
func RequestIDOf(ctx context.Context) string {
	id, _ := ctx.Value(requestKey{}).(string)
	return id
}

// requestID returns the state machine's deduplication key for a request, or "" if it has no ID. The key includes the
// method, so that an ID reused for another method does not return the first method's result.
func requestID(ctx context.Context, req interface {
	proto.Message
	GetRequestId() string
}) (string, error) {
	id := cmp.Or(req.GetRequestId(), RequestIDOf(ctx))
	switch {
	case id == "":
		return "", nil
	case len(id) > MaxRequestID:
		return "", cluster.Invalid("request_id", "must be at most %d bytes, has %d", MaxRequestID, len(id))
	}
	return strings.TrimSuffix(string(req.ProtoReflect().Descriptor().Name()), "Request") + "/" + id, nil
}

func checkText(field, s string, limit int) error {
	if len(s) > limit {
		return cluster.Invalid(field, "must be at most %d bytes, has %d", limit, len(s))
	}
	return nil
}

// checkAddress accepts a host:port that other hosts can dial.
func checkAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return cluster.Invalid("address", "%q is not host:port", address)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return cluster.Invalid("address", "%q has no port from 1 to 65535", address)
	}
	if host == "" {
		return cluster.Invalid("address", "%q has no host", address)
	}
	// A peer that dialled 0.0.0.0 would connect to itself.
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		return cluster.Invalid("address", "%s is a listen address that other hosts cannot connect to", host)
	}
	return checkText("address", address, maxText)
}

func checkStore(id string) error {
	if id == "" {
		return cluster.Invalid("store_id", "is missing")
	}
	return checkText("store_id", id, maxStoreID)
}

// CheckNode validates a node ID and attributes the error to field.
func CheckNode(field, id string) error {
	wrong := cluster.AsError(cluster.ValidateNodeID(cluster.NodeID(id)))
	if wrong == nil {
		return nil
	}
	e := cluster.Invalid(field, "%v", wrong)
	e.Kind, e.Name = wrong.Kind, wrong.Name
	return e
}

// refOf returns the partition that an agent's request names.
func refOf(req interface {
	GetTopicId() uint64
	GetIndex() uint32
}) (*storagev1.PartitionRef, error) {
	if req.GetTopicId() == 0 {
		return nil, cluster.Invalid("topic_id", "is missing")
	}
	return &storagev1.PartitionRef{TopicId: req.GetTopicId(), Index: req.GetIndex()}, nil
}

// moveRequest is an agent's request about a move.
type moveRequest interface {
	GetTopicId() uint64
	GetIndex() uint32
	GetMoveId() uint64
}

// moveOf returns the partition that an agent's request names, and fails if the request lacks a move ID.
func moveOf(req moveRequest) (*storagev1.PartitionRef, error) {
	ref, err := refOf(req)
	if err == nil && req.GetMoveId() == 0 {
		err = cluster.Invalid("move_id", "is missing")
	}
	return ref, err
}

type actorKey struct{}

// WithActor attributes the commands proposed with ctx to a. The default actor is the leader.
func WithActor(ctx context.Context, a cluster.Actor) context.Context {
	return context.WithValue(ctx, actorKey{}, a)
}

// ActorOf returns the actor set by WithActor, if any.
func ActorOf(ctx context.Context) (cluster.Actor, bool) {
	a, ok := ctx.Value(actorKey{}).(cluster.Actor)
	return a, ok
}

// partitionRequest is an operator's request, which names a partition by topic name and index.
type partitionRequest interface {
	GetTopic() string
	GetIndex() uint32
}
