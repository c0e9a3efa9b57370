package daemon

import (
	"context"
	"strconv"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/errtext"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
)

// topicNames resolves topic IDs to names for an agent's log and errors. An ID stays unresolved if a topic has that
// number as its name, because the number in a message would be ambiguous.
func topicNames(router *dataplane.Router) errtext.Names {
	return func(id cluster.TopicID) string {
		if _, ambiguous := router.Topic(strconv.FormatUint(uint64(id), 10)); ambiguous {
			return ""
		}
		t, _ := router.TopicByID(id)
		return t.Name
	}
}

// namedError wraps an error, and has the names of partitions where that error has their IDs.
type namedError struct {
	text  string
	cause error
}

func (e namedError) Error() string { return e.text }

func (e namedError) Unwrap() error { return e.cause }

// nameErrors is an interceptor that names the partitions in handlers' errors.
func nameErrors(names errtext.Names) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			err := next(ctx, spec, stream)
			if _, encoded := err.(*connect.Error); err == nil || encoded {
				return err
			}
			return namedError{names.ReplaceIDs(err.Error()), err}
		}
	}
}
