package daemon

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
	"github.com/naradctl/naradctl-plane/nodeagent"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// observe registers an agent's metrics. Only the metrics of consumer groups have labels, so the number of series does
// not grow with the number of partitions.
func (n *agentNode) observe(m metric.Meter) error {
	n.meter = m
	b := instruments{meter: m}
	b.counter("naradnode_ingress_accepted_records", "Records accepted durably from producers.",
		n.plane.Stats.Accepted.Load)
	b.counter("naradnode_ingress_delivered_records", "Accepted records that an owner has acknowledged.",
		n.plane.Stats.Delivered.Load)
	b.counter("naradnode_ingress_rerouted_records", "Records rerouted to another partition.",
		n.plane.Stats.Rerouted.Load)
	b.counter("naradnode_append_refused", "Appends that an owner did not acknowledge and that were retried.",
		n.plane.Stats.Refused.Load)
	b.counter("naradnode_append_late", "Refused appends whose acknowledgement came later than lease_ttl.",
		n.plane.Stats.Late.Load)
	b.counter("naradnode_consumed_records", "Records delivered to consumers by this node as owner.",
		n.plane.Stats.Consumed.Load)
	b.counter("naradnode_redelivered_records", "Records redelivered to consumers.", n.plane.Stats.Redelivered.Load)
	b.counter("naradnode_scrubbed_bytes", "Bytes of logs verified by the background scrub.", n.logs.ScrubbedBytes)
	b.counter("naradnode_acked_records", "Records acknowledged by consumers.", n.plane.Stats.Acked.Load)
	b.counter("naradnode_move_copied_bytes", "Bytes that moves have copied to this node, counted as they arrive.",
		n.agent.CopiedBytes)
	b.gauge("naradnode_ingress_records", "Records in the ingress queue.", func() uint64 {
		records, _ := n.plane.Depth()
		return records
	})
	b.gauge("naradnode_ingress_bytes", "Bytes in the ingress queue.", func() uint64 {
		_, bytes := n.plane.Depth()
		return uint64(bytes)
	})
	b.gauge("naradnode_lease_valid", "1 while the node's lease is valid.", func() uint64 {
		return bit(n.agent.LeaseValid())
	})
	b.gauge("naradnode_disk_full",
		"1 while free disk space is below the reserve: the node accepts no records or incoming moves.", func() uint64 {
			return bit(n.disk.Check() != nil)
		})
	b.gauge("naradnode_partition_problems", "Partitions that cannot be served or moved.", n.lastingProblems)
	b.counter("naradnode_services_ended", "Unexpected exits of partition services.", func() uint64 {
		return uint64(n.agent.Endings())
	})
	b.gauge("naradnode_set_back_partitions",
		"Partitions renumbered since the agent started, because its data directory was rolled back.",
		func() uint64 { anew, _ := n.agent.SetBack(); return uint64(anew) })
	b.gauge("naradnode_set_back_missing_records", "Records known to be lost in that rollback.",
		func() uint64 { _, lost := n.agent.SetBack(); return lost })
	return errors.Join(b.err, n.observeLag(m), n.observeHealth(m), observeDisk("naradnode", m, n.disk),
		n.observeStoreDisks(m))
}

// observeStoreDisks exports the disks that hold services, other than the data disk.
func (n *agentNode) observeStoreDisks(m metric.Meter) (err error) {
	gauge := func(name, help string, value func(*planev1.Disk) uint64) {
		_, failed := m.Int64ObservableGauge(name,
			metric.WithDescription(help+" each other disk that holds a store or a service, by mount point."),
			metric.WithInt64Callback(func(_ context.Context, o metric.Int64Observer) error {
				disks := n.agent.Disks()
				for _, d := range disks[min(1, len(disks)):] {
					o.Observe(int64(value(d)), metric.WithAttributes(attribute.String("path", d.GetPath())))
				}
				return nil
			}))
		err = cmp.Or(err, failed)
	}
	gauge("naradnode_store_disk_free_bytes", "Free space on", (*planev1.Disk).GetFreeBytes)
	gauge("naradnode_store_disk_size_bytes", "Total size of", (*planev1.Disk).GetTotalBytes)
	gauge("naradnode_store_disk_full", "1 while the reserve is used up on", func(d *planev1.Disk) uint64 {
		return bit(diskspace.Space{
			Free: cluster.Bytes(d.GetFreeBytes()), Total: cluster.Bytes(d.GetTotalBytes()),
			FreeInodes: d.GetFreeInodes(), TotalInodes: d.GetTotalInodes(),
		}.Full())
	})
	return err
}

// observeHealth exports the agent's health report.
func (n *agentNode) observeHealth(m metric.Meter) error {
	_, err := m.Int64ObservableGauge("naradnode_health_problems",
		metric.WithDescription("Unhealthy partitions by cause; 1 for a cause that concerns the whole node."),
		metric.WithInt64Callback(func(_ context.Context, o metric.Int64Observer) error {
			counts := n.agent.Health().Counts()
			others := append([]health.Cause{health.StopFailed}, health.Warnings...)
			for _, cause := range slices.Concat(health.PartitionCauses, health.NodeCauses, others) {
				o.Observe(int64(counts[cause]), metric.WithAttributes(attribute.String("cause", string(cause))))
			}
			return nil
		}))
	return err
}

// lastingProblems counts the partitions that are damaged or have a problem older than nodeagent.ProblemAfter.
func (n *agentNode) lastingProblems() uint64 {
	affected := map[cluster.PartitionID]bool{}
	for _, p := range n.agent.Problems() {
		if time.Since(p.Since) >= nodeagent.ProblemAfter {
			affected[p.Partition] = true
		}
	}
	for _, p := range n.logs.Problems() {
		if p.Cause == health.Damaged {
			affected[p.Partition] = true
		}
	}
	return uint64(len(affected))
}

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// observeDisk registers the disk gauges.
func observeDisk(prefix string, m metric.Meter, disk *diskspace.Guard) error {
	b := instruments{meter: m}
	b.gauge(prefix+"_disk_free_bytes", "Free space on the data disk.", func() uint64 {
		return uint64(disk.Space().Free)
	})
	b.gauge(prefix+"_disk_size_bytes", "Total size of the data disk.", func() uint64 {
		return uint64(disk.Space().Total)
	})
	return b.err
}

// instruments registers observable metrics and keeps the first error.
type instruments struct {
	meter metric.Meter
	err   error
}

func (b *instruments) counter(name, help string, value func() uint64) {
	_, err := b.meter.Int64ObservableCounter(name, metric.WithDescription(help), observed(value))
	b.err = cmp.Or(b.err, err)
}

func (b *instruments) gauge(name, help string, value func() uint64) {
	_, err := b.meter.Int64ObservableGauge(name, metric.WithDescription(help), observed(value))
	b.err = cmp.Or(b.err, err)
}

func observed(value func() uint64) metric.Int64ObservableOption {
	return metric.WithInt64Callback(func(_ context.Context, o metric.Int64Observer) error {
		o.Observe(int64(value()))
		return nil
	})
}
