package driver

import (
	"context"
	"errors"
	"fmt"

	storev1 "github.com/naradctl/naradctl-plane/proto/naradstore/v1"
)

// MaxInventoryBytes limits the inventory of a driver in another process. A move with a larger one is not audited.
const MaxInventoryBytes = 4 << 20

// Difference is something that the source of a warm move has and its standby lacked.
type Difference struct {
	// Item names a file or another part of the data, such as "base/16384".
	Item string
	// Detail states how it differs, such as "missing on the destination".
	Detail string
}

// Auditor is an optional interface of a Replicator. Prove shows that a standby has applied the whole replication
// stream. An audit shows that the stream and the initial copy left nothing out, by comparing inventories of the two
// sides. The source's copy is deleted only after it has passed. Without an Auditor, warm moves are not audited.
//
// Both methods are read-only and may run concurrently with any other call. A driver returns errors.ErrUnsupported for
// a move that it can never audit.
type Auditor interface {
	// Inventory runs on the destination, between Prove and the Open that promotes the standby. Clients are waiting, so
	// it should list the data and not read it. Agents store the result, which must not contain secrets. An error fails
	// the cutover, just like an error from Prove.
	Inventory(ctx context.Context, p Partition) ([]byte, error)
	// Audit runs on the source after the flip, and compares the state at Cutover with the standby's inventory. The
	// source is stopped and fenced, and p.Directory is where its files are now. It must ignore what replication does
	// not carry by design, such as temporary files. The agent retries after an error.
	Audit(ctx context.Context, p Partition, inventory []byte) ([]Difference, error)
}

var _ Auditor = (*Client)(nil)

// Inventory implements Auditor.
func (c *Client) Inventory(ctx context.Context, p Partition) ([]byte, error) {
	if err := c.require(ctx, featureAudit); err != nil {
		return nil, err
	}
	r, err := c.audit.Inventory(ctx, &storev1.InventoryRequest{Partition: p.Name, Directory: p.Directory})
	if err != nil {
		return nil, callError("inventory", err)
	}
	return r.GetInventory(), checkInventory(r.GetInventory())
}

// Audit implements Auditor.
func (c *Client) Audit(ctx context.Context, p Partition, inventory []byte) ([]Difference, error) {
	if err := errors.Join(c.require(ctx, featureAudit), checkInventory(inventory)); err != nil {
		return nil, err
	}
	r, err := c.audit.Audit(ctx, &storev1.AuditRequest{Partition: p.Name, Directory: p.Directory, Inventory: inventory})
	var differences []Difference
	for _, d := range r.GetDifferences() {
		differences = append(differences, Difference{Item: d.GetItem(), Detail: d.GetDetail()})
	}
	return differences, callError("audit", err)
}

func checkInventory(inventory []byte) error {
	if len(inventory) > MaxInventoryBytes {
		return fmt.Errorf("the inventory exceeds %d bytes: %w", MaxInventoryBytes, errors.ErrUnsupported)
	}
	return nil
}

// Inventory implements storev1connect.AuditServiceHandler.
func (s *service) Inventory(ctx context.Context, r *storev1.InventoryRequest) (*storev1.InventoryResponse, error) {
	res := &storev1.InventoryResponse{}
	return res, optional(s, r, func(d Auditor, p Partition) (err error) {
		if res.Inventory, err = d.Inventory(ctx, p); err != nil {
			return err
		}
		return checkInventory(res.Inventory)
	})
}

// Audit implements storev1connect.AuditServiceHandler.
func (s *service) Audit(ctx context.Context, r *storev1.AuditRequest) (*storev1.AuditResponse, error) {
	// A bounded answer fits a message, however much is missing.
	const maxDifferences = 1000
	res := &storev1.AuditResponse{}
	return res, optional(s, r, func(d Auditor, p Partition) error {
		differences, err := d.Audit(ctx, p, r.GetInventory())
		for _, d := range differences[:min(len(differences), maxDifferences)] {
			res.Differences = append(res.Differences, &storev1.Difference{Item: d.Item, Detail: d.Detail})
		}
		return err
	})
}
