import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetailSchema, ErrorReason } from "./gen/naradplane/v1/error_pb.js";
import type { Assignment, Topic } from "./gen/naradplane/v1/types_pb.js";
import type { WatchEvent } from "./watch.js";

/**
 * How long the routes may lag. A refusal is thrown only after this time, so that a caller finds the topic that it has
 * just created. A watch that reconnects within this time does not count as an outage.
 */
export const resolveGraceMs = 1000;

/** refusal returns a constructor of errors that reasonOf understands like the cluster's own. */
function refusal(code: Code, reason: ErrorReason): (message: string) => Error {
  return (message) => new ConnectError(message, code, undefined, [{ desc: ErrorDetailSchema, value: { reason } }]);
}

export const invalid = refusal(Code.InvalidArgument, ErrorReason.INVALID);
export const notFound = refusal(Code.NotFound, ErrorReason.NOT_FOUND);
const blocked = refusal(Code.FailedPrecondition, ErrorReason.BLOCKED);

/** ServiceRoutes is the part of a topic's routes that locates a store's service. It performs no I/O. */
export class ServiceRoutes {
  /** Undefined while the topic does not exist. */
  topic: Topic | undefined;
  /** When the watch lost its stream. The next event clears the time. */
  disconnected: number | undefined;
  /** The refusal of the client's credentials. The next event clears the refusal. */
  denial: Error | undefined;
  /**
   * count and assignments belong to the topic with this id, and survive a snapshot. Restored controllers report the
   * backup's values at first, and an outdated count would send keys to the wrong partitions.
   */
  private id = 0n;
  count = 0;
  private readonly assignments = new Map<number, Assignment>();
  /**
   * By node and store. An entry stays when its node stops listing the store or is declared dead, because a service can
   * outlive its agent, or be too busy to answer the agent in time.
   */
  private readonly addresses = new Map<string, Map<string, string>>();

  apply(e: WatchEvent): void {
    this.disconnected = this.denial = undefined;
    if (e.reset) {
      this.topic = undefined;
    }
    for (const { change } of e.changes) {
      switch (change.case) {
        case "node": {
          const stores = this.addresses.get(change.value.nodeId) ?? new Map<string, string>();
          change.value.stores.forEach((store) => stores.set(store.name, store.address));
          this.addresses.set(change.value.nodeId, stores);
          break;
        }
        case "nodeRemoved":
          this.addresses.delete(change.value);
          // Only an owner that was remembered across a restore can leave without a new assignment.
          for (const a of this.assignments.values()) {
            a.unconfirmed ||= a.owner === change.value;
          }
          break;
        case "topic":
          if (change.value.topicId !== this.id) {
            this.id = change.value.topicId;
            this.count = 0;
            this.assignments.clear();
          }
          this.topic = change.value;
          this.count = Math.max(this.count, change.value.partitions);
          break;
        case "topicRemoved":
          // Controllers before 0.9 also send the removals of other topics.
          if (change.value === this.id) {
            this.topic = undefined;
          }
          break;
        case "assignment": {
          const index = change.value.partition?.index ?? 0;
          if (this.topic?.store && (!change.value.unconfirmed || !this.assignments.has(index))) {
            this.assignments.set(index, change.value);
          }
        }
      }
    }
  }

  /** address returns where a partition is served. An error without a reason means that the caller should wait. */
  address({ name, store }: Topic, index: number, now: number): string | Error {
    if (store === "") {
      return invalid(`topic ${name} is a log, which has no service: use a producer or a consumer`);
    }
    const a = this.assignments.get(index);
    if (a === undefined) {
      return notFound(`topic ${name} has no partition ${index}: its partitions are 0 to ${this.count - 1}`);
    }
    if (a.unconfirmed) {
      return new Error(`the owner of ${name}/${index} has not been confirmed since the controllers were restored`);
    }
    if (a.ownerEpoch === 0n) { // older controllers hide the epoch and the stores from a caller without a role
      return blocked("controllers before 0.9 publish no addresses: upgrade the cluster");
    }
    const address = this.addresses.get(a.owner)?.get(store);
    if (address === undefined) {
      return new Error(`the driver of store ${store} on ${a.owner} does not answer its agent`);
    }
    if (address === "") {
      return blocked(`store ${store} on ${a.owner} publishes no address: return one from the driver's Describe, ` +
        "check the agent's log, and finish any upgrade to 0.9");
    }
    if (now - (this.disconnected ?? now) >= resolveGraceMs) {
      // The end of a move would go unnoticed. Trying the owner is safe, because a closed partition refuses requests.
      return address;
    }
    if (a.granted) {
      return new Error(`${name}/${index} is frozen for its move from ${a.owner} to ${a.target}`);
    }
    return a.opened ? address : new Error(`${a.owner} has not opened ${name}/${index}`);
  }
}
