// Package dataplane serves producers and consumers on an agent. It accepts records durably, delivers them to the
// owners of their partitions, reserves records for consumer groups and commits their offsets.
//
// It does not store partitions (see nodeagent/partitionlog), move them or decide who owns them.
//
// # Produce
//
// A record takes one of two paths, and is acknowledged after one fsync on either:
//
//   - Direct append (direct.go): the agent appends it at the partition's owner.
//   - Ingress queue (ingress.go, dispatcher.go): if the owner is frozen, unreachable or slow, the agent stores the
//     record in its own database and delivers it later. A produce therefore never fails because of a move.
//
// A direct append to a slow owner continues after the records have been queued. The queue resends the records only if
// the append fails (overdue.go).
//
// Once the owner is available again, requests wait briefly for the rest of the queue, so that busy producers return to
// direct appends (rejoin.go).
//
// A queued record is removed only after an owner acknowledged it, or after its topic was deleted (I2). An
// acknowledgement that takes longer than lease_ttl counts as unknown, and the record is sent again (I10). Queued
// records without a key are rerouted to another partition after reroute_after. Backoff and memory are per partition,
// and concurrency limits and circuit breakers are per owner, so one stuck partition delays no other.
//
// # Batching
//
// Three stages batch by the same rule, without a linger timer: a call is sent immediately if no request is in flight
// to its destination. Otherwise it joins the pending batch, which is flushed when that request completes.
//
//	stage                    destination      a batch shares
//	client.produceBatcher    topic and agent  one Produce request
//	directAppender           owner            one Append request
//	partitionlog.Log.Append  partition        one write and fsync
//
// # Key order
//
// Records with the same key are first stored in the order in which they were acknowledged, because a record never
// overtakes one that is queued. Each place that upholds this is marked "key order":
//
//  1. An agent appends directly only while its queue for the partition is empty (directAppender.route).
//  2. If it queued records, it names itself in ProduceResponse.waiting_at. The client then pins those keys to this
//     agent until a response no longer does (client/keyorder.go).
//  3. A draining agent delays its refusal of keyed records until its queue for their partitions is empty, because
//     the client will retry elsewhere (waitForQueuedKeys).
//  4. Queued records with a key are rerouted only after keyOrderTimeout, or when their owner is dead (decide). The
//     timeout has also passed if all appends to their owner have failed for that long (outages.go).
//
// docs/clients.md lists the cases in which order is lost.
//
// # Consume
//
// Reservations and delivery counts live in the owner's memory and end when the log is closed. The committed offset is
// the end of the contiguous acknowledged prefix (I4). Later acknowledgements are stored with it as ranges. A receipt
// names the epoch at which its log was opened, and is refused with STALE_RECEIPT in any other.
//
// A move is the exception (handover.go). The source serves consumers through the freeze. After the flip, the new owner
// fetches the reservations and the acknowledgements that the final manifest lacks, and accepts their receipts. This is
// best effort: without a timely answer the new owner starts from the manifest, and records are delivered again.
//
// Damaged records stay unacknowledged and are reported in every response, while the records around them are
// delivered. Placeholders of lost records are reported once and acknowledged automatically.
//
// # Failures
//
// After a crash the queue is delivered again, so records may be stored twice. Appends to a silent peer time out, and
// its circuit breaker then allows one probe at a time. A full queue or disk returns LIMIT with a retry delay. Routes
// never go back to an earlier revision.
//
// # Concurrency
//
// Service and Router are safe for concurrent use. Each partition with queued records has one goroutine, which Run
// waits for.
package dataplane
