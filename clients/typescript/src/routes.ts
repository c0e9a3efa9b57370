import { denied, refused } from "./denial.js";
import { ClosedError, reasonOf } from "./errors.js";
import { ErrorReason } from "./gen/naradplane/v1/error_pb.js";
import { NodeStatus, type Node, type Topic } from "./gen/naradplane/v1/types_pb.js";
import { invalid, notFound, resolveGraceMs, ServiceRoutes } from "./service.js";
import type { WatchEvent, WatchOptions } from "./watch.js";

const shunForMs = 10_000;

/** Pool orders the controllers' addresses: the leader first if it is known, unresponsive ones last. */
export class Pool {
  private first: string | undefined;
  private readonly shunned = new Map<string, number>();

  constructor(private readonly addresses: string[]) {
    // Clients that start together spread over the controllers.
    this.first = addresses[Math.floor(Math.random() * addresses.length)];
  }

  order(): string[] {
    const rank = (a: string) => (this.isShunned(a) ? 2 : a === this.first ? 0 : 1);
    return [...this.addresses].sort((a, b) => rank(a) - rank(b));
  }

  answered(address: string, leader: string | null): void {
    this.shunned.delete(address);
    this.first = leader !== null && this.addresses.includes(leader) && !this.isShunned(leader) ? leader : address;
  }

  silent(address: string): void {
    this.shunned.set(address, Date.now() + shunForMs);
  }

  private isShunned(address: string): boolean {
    return (this.shunned.get(address) ?? 0) > Date.now();
  }
}

/** Routing is how a table takes part in its watch. */
export interface Routing {
  /** The type of the request that needs the routes. */
  purpose: string | undefined;
  /** interrupted takes the error that has ended a stream, and returns true if the next must begin with a snapshot. */
  interrupted(err: unknown): boolean;
}

/** Lookup reads a value from the routes of an existing topic. */
type Lookup<T> = (topic: Topic, routes: ServiceRoutes) => T | Error;

type Watch = (o: WatchOptions, failed: (err: unknown) => void, routing: Routing) => AsyncIterable<WatchEvent>;

/** Routes tracks the partition owners of the topics that calls have used, with one watch per topic. */
export class Routes {
  private readonly tables = new Map<string, Table>();
  private readonly end = new AbortController();

  constructor(private readonly watch: Watch) {}

  close(): void {
    this.end.abort();
  }

  agents(request: { topic?: string; $typeName?: string }, patienceMs: number, signal?: AbortSignal, through?: string): Promise<string[]> {
    return this.table(request.topic ?? "", request.$typeName).agents(patienceMs, signal, through);
  }

  /**
   * lookUp calls lookup after each change of a topic's routes, until lookup succeeds. A refusal ends the wait after
   * resolveGraceMs, and any other error only with the signal.
   */
  async lookUp<T>(topic: string, patienceMs: number, signal: AbortSignal | undefined, lookup: Lookup<T>): Promise<T> {
    if (topic === "") {
      throw invalid("the topic's name is empty");
    }
    let t: Table | undefined;
    const start = performance.now();
    while (!this.end.signal.aborted) {
      t ??= this.table(topic, "naradplane.v1.ListRoutesRequest");
      const waitedMs = performance.now() - start;
      const result = t.lookUp(topic, waitedMs >= patienceMs, lookup);
      if (!(result instanceof Error)) {
        return result;
      }
      const refusal = denied(result) || reasonOf(result) !== ErrorReason.UNSPECIFIED;
      if (refusal && (waitedMs >= resolveGraceMs || signal?.aborted)) {
        throw result;
      }
      if (signal?.aborted) {
        throw new Error(`stopped waiting: ${result.message}`, { cause: signal.reason });
      }
      await t.changed(signal, resolveGraceMs / 4);
      if (denied(result) && !signal?.aborted) {
        t = undefined; // the denial may have ended the table's watch
      }
    }
    throw new ClosedError();
  }

  private table(topic: string, purpose: string | undefined): Table {
    let t = this.tables.get(topic);
    if (t === undefined) {
      t = new Table();
      this.tables.set(topic, t);
      // After a refusal, the next call asks again instead of repeating a stale one.
      void t.follow(this.watch, topic, purpose, this.end.signal, () => this.tables.delete(topic));
    }
    return t;
  }
}

/** givesUp reports whether a call stops waiting for its first routes after the watch's error, if there is one. */
function givesUp(err: unknown, patienceEnded: boolean): boolean {
  return denied(err) || refused(err) || (err !== undefined && reasonOf(err) !== ErrorReason.NO_LEADER && patienceEnded);
}

/** Table holds the routes of one topic. */
class Table {
  private known = false;
  private failed: unknown;
  private nodes = new Map<string, Node>();
  private owners = new Map<number, string>();
  private readonly service = new ServiceRoutes();
  private readonly waiting = new Set<() => void>();
  private turn = Math.floor(Math.random() * 1000);

  /** follow keeps the table up to date. If the watch is refused before its first event, it calls drop and ends. */
  async follow(watch: Watch, topic: string, purpose: string | undefined, signal: AbortSignal, drop: () => void): Promise<void> {
    const fail = (err: unknown) => {
      if (!this.known && (denied(err) || refused(err))) {
        throw err;
      }
      this.failed = err;
      this.wake();
    };
    const interrupted = (err: unknown) => {
      this.service.disconnected ??= performance.now();
      if (reasonOf(err) === ErrorReason.FORBIDDEN) {
        this.service.denial = err as Error;
      }
      // For a store's topic, the snapshot signals the end of the outage, and supplies what an older controller has
      // omitted. After a denial, the snapshot signals that access has been granted again.
      return Boolean(this.service.topic?.store) || this.service.denial !== undefined;
    };
    try {
      for await (const e of watch({ topics: topic === "" ? [] : [topic], signal }, fail, { purpose, interrupted })) {
        this.apply(e);
        this.wake();
      }
    } catch (err) {
      drop();
      this.failed = err;
      this.wake();
    }
  }

  private wake(): void {
    this.waiting.forEach((fn) => fn());
  }

  /** changed waits for the next event or failure of the watch, the signal, or the timeout. */
  changed(signal: AbortSignal | undefined, timeoutMs?: number): Promise<void> {
    return new Promise((resolve) => {
      const done = () => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", done);
        this.waiting.delete(done);
        resolve();
      };
      const timer = timeoutMs === undefined ? undefined : setTimeout(done, timeoutMs);
      this.waiting.add(done);
      signal?.addEventListener("abort", done);
    });
  }

  /** lookUp calls lookup if the routes contain the topic. It throws if waiting for the first routes is futile. */
  lookUp<T>(name: string, patienceEnded: boolean, lookup: Lookup<T>): T | Error {
    if (this.known) {
      const { denial, topic } = this.service;
      return denial ?? (topic === undefined ? notFound(`topic ${name} does not exist`) : lookup(topic, this.service));
    }
    if (denied(this.failed)) {
      return this.failed as Error;
    }
    if (givesUp(this.failed, patienceEnded)) {
      throw this.failed;
    }
    return new Error(this.failed instanceof Error ? this.failed.message : "no controller has answered");
  }

  private apply(e: WatchEvent): void {
    this.known = true;
    if (e.reset) {
      this.nodes.clear();
      this.owners.clear();
    }
    for (const { change } of e.changes) {
      switch (change.case) {
        case "node":
          this.nodes.set(change.value.nodeId, change.value);
          break;
        case "nodeRemoved":
          this.nodes.delete(change.value);
          break;
        case "assignment":
          this.owners.set(change.value.partition?.index ?? 0, change.value.owner);
          break;
        case "topicRemoved":
          if (change.value === this.service.topic?.topicId) {
            this.owners.clear();
          }
      }
    }
    this.service.apply(e);
  }

  /**
   * agents returns the owners of the topic's partitions, then other live nodes, then draining ones. Each owner comes
   * first in proportion to its partitions. A node that the call must go through precedes all others.
   */
  async agents(patienceMs: number, signal?: AbortSignal, through?: string): Promise<string[]> {
    const start = Date.now();
    for (;;) {
      const list = this.known ? this.ranked(through) : [];
      if (list.length > 0) {
        return list;
      }
      const err = this.known ? new Error("no node is alive") : this.failed;
      if (givesUp(err, Date.now() - start >= patienceMs)) {
        throw err;
      }
      if (signal?.aborted) {
        throw err ?? signal.reason;
      }
      await this.changed(signal);
    }
  }

  private ranked(through?: string): string[] {
    const owners = new Set(this.owners.values());
    const first = this.owners.get(this.turn++ % this.owners.size);
    const rank = (n: Node) => (n.nodeId === through ? 0 : n.draining ? 3 : n.nodeId === first ? 0 : owners.has(n.nodeId) ? 1 : 2);
    return [...this.nodes.values()]
      .filter((n) => n.status === NodeStatus.ALIVE)
      .map((n) => ({ n, turn: Math.random() }))
      .sort((a, b) => rank(a.n) - rank(b.n) || a.turn - b.turn)
      .map(({ n }) => n.address);
  }
}
