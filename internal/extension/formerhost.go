package extension

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// FormerHost is a DirectoryStore that knows what stays on a host after a service has left: files and addresses.
type FormerHost interface {
	// ForeignDirectories returns the directories that hold the files of old copies that no move has copied.
	ForeignDirectories() []string
	// SetAsideForeign moves the files that no move has copied out of the remaining old copies, which an operator
	// deletes after the node has left. It returns the paths that it has not moved.
	SetAsideForeign() (remaining []string)
	// DescribeForwarding is like DirectoryStore.PlanForwarding, but also reports which clients the service admits.
	DescribeForwarding(ctx context.Context, p cluster.PartitionID) (listen.Forwarding, error)
}
