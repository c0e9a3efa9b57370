/**
 * The Node.js client for a naradctl-plane cluster.
 *
 * Each call tries the addresses in turn until one answers. A mutation is retried with the same request id, so it is
 * applied once. `data` calls go to the agents that own the topic's partitions. `watchRoutes` resumes by revision.
 */
import type { RequestOptions } from "node:https";
import type { TcpNetConnectOpts } from "node:net";
import { setTimeout as wait } from "node:timers/promises";
import { createClient, type Client, type Transport } from "@connectrpc/connect";
import { createConnectTransport, type ConnectTransportOptions } from "@connectrpc/connect-node";
import { Failover, type Party } from "./call.js";
import { Consumer, type ConsumerOptions } from "./consumer.js";
import { cleanToken, credentials } from "./credentials.js";
import { Retries } from "./denial.js";
import { reasonOf, UnreachableError } from "./errors.js";
import { DataService } from "./gen/naradnode/v1/data_service_pb.js";
import { GroupService } from "./gen/naradnode/v1/group_service_pb.js";
import { ClusterService } from "./gen/naradplane/v1/cluster_service_pb.js";
import { ErrorReason } from "./gen/naradplane/v1/error_pb.js";
import { NodeService } from "./gen/naradplane/v1/node_service_pb.js";
import { TopicService } from "./gen/naradplane/v1/topic_service_pb.js";
import { UpgradeService } from "./gen/naradplane/v1/upgrade_service_pb.js";
import { Learner, related } from "./learner.js";
import { Name } from "./names.js";
import { Producer, type ProducerOptions } from "./producer.js";
import { Pool, Routes, type Routing } from "./routes.js";
import { invalid } from "./service.js";
import type { WatchEvent, WatchOptions } from "./watch.js";

export { Consumer, type ConsumerOptions, type Message } from "./consumer.js";
export * from "./errors.js";
export * from "./gen/naradplane/v1/cluster_service_pb.js";
export * from "./gen/naradplane/v1/topic_service_pb.js";
export * from "./gen/naradplane/v1/types_pb.js";
export * from "./gen/naradplane/v1/error_pb.js";
export * from "./gen/naradnode/v1/data_service_pb.js";
export * from "./gen/naradnode/v1/group_service_pb.js";
export * from "./gen/naradplane/v1/upgrade_service_pb.js";
export { Producer, type Bytes, type ProducerOptions, type Sent } from "./producer.js";
export type { WatchEvent, WatchOptions } from "./watch.js";

export interface Options {
  /** Addresses, host:port, of one or more controllers. */
  controllers: string[];
  /** A fixed list of agents for `data`. By default they are discovered through the controllers. */
  agents?: string[];
  /** TLS options, such as certificates. Without them the client uses plain HTTP. */
  tls?: ConnectTransportOptions["nodeOptions"];
  /**
   * Authenticates the client instead of a certificate. It is sent only over TLS or loopback. Surrounding white space,
   * such as a file's last line break, is ignored.
   */
  token?: string;
  /** Timeout of one attempt at one address; 5000 by default. A consume's wait is added to it. */
  attemptTimeoutMs?: number;
  /** How long a call is retried while no address answers; 0 by default. */
  patienceMs?: number;
}

/** Naradplane is a client for one cluster. Close it after use. */
export class Naradplane {
  /** Members, moves, settings, controllers. */
  readonly cluster: Client<typeof ClusterService>;
  /** Topics. */
  readonly topics: Client<typeof TopicService>;
  /** Records. */
  readonly data: Client<typeof DataService>;
  /** Consumer groups. */
  readonly groups: Client<typeof GroupService>;
  /** Rolling upgrades. */
  readonly upgrade: Client<typeof UpgradeService>;

  private readonly token: string | undefined;
  private readonly learner: Learner;
  private readonly pool: Pool;
  private readonly routes: Routes;
  private readonly agents: Failover;
  private readonly transports = new Map<string, Transport>();
  private readonly names = new Map<string, Name>();

  constructor(private readonly options: Options) {
    if (options.controllers.length + (options.agents?.length ?? 0) === 0) {
      throw new Error("either controllers or agents must be set, for example to 127.0.0.1:7400");
    }
    this.token = cleanToken(options.token);
    this.learner = new Learner(options.controllers, options.tls !== undefined, (a) => this.nodeOptions(a));
    this.pool = new Pool(options.controllers);
    this.routes = new Routes((o, failed, routing) => this.watch(o, failed, routing));
    const common = {
      at: (address: string) => this.at(address),
      resolved: (address: string, signal?: AbortSignal) => this.names.get(address)?.ready(signal),
      attemptTimeoutMs: options.attemptTimeoutMs ?? 5000,
      patienceMs: options.patienceMs ?? 0,
    };
    const plane = new Failover({
      ...common, what: "controller", addresses: () => Promise.resolve(this.pool.order()),
      answered: (a, leader) => this.pool.answered(a, leader), silent: (a) => this.pool.silent(a),
    } satisfies Party);
    this.agents = new Failover({
      ...common, what: "agent", spread: options.agents === undefined, answered: () => undefined, silent: () => undefined,
      addresses: async (request, signal, through) => options.agents ??
        this.routes.agents(request ?? {}, common.patienceMs, signal, through),
    } satisfies Party);
    this.cluster = createClient(ClusterService, plane);
    this.topics = createClient(TopicService, plane);
    this.data = createClient(DataService, this.agents);
    this.groups = createClient(GroupService, this.agents);
    this.upgrade = createClient(UpgradeService, plane);
  }

  /** producer returns a producer for a topic. */
  producer(topic: string, options: ProducerOptions = {}): Producer {
    return new Producer(this.data, topic, options);
  }

  /** consumer returns a consumer of a topic. */
  consumer(topic: string, options: ConsumerOptions): Consumer {
    return new Consumer(this.data, topic, options);
  }

  /**
   * resolve returns the host:port that the driver on a partition's owner publishes for clients. Call resolve before
   * each attempt at a request: the first call for a topic starts a watch, and later calls read from memory. The caller
   * needs a grant to produce to or consume from the topic.
   *
   * resolve waits, until the signal aborts, while a move has frozen the partition or the owner has not opened it. While
   * the controllers are unreachable, resolve returns the last known owner. The result can be outdated, so retry a
   * request that the service refuses.
   *
   * reasonOf an error is NOT_FOUND for an unknown topic or index, INVALID for a log, BLOCKED if the owner publishes no
   * address, and FORBIDDEN without a grant.
   */
  resolve(topic: string, index: number, options: { signal?: AbortSignal } = {}): Promise<string> {
    return this.routes.lookUp(topic, this.options.patienceMs ?? 0, options.signal,
      (t, routes) => routes.address(t, index, performance.now()));
  }

  /** partitions returns a topic's number of partitions, from the same watch as resolve. */
  partitions(topic: string, options: { signal?: AbortSignal } = {}): Promise<number> {
    return this.routes.lookUp(topic, this.options.patienceMs ?? 0, options.signal, (_, routes) => routes.count);
  }

  /** close stops the client's background work, such as following the routes. */
  close(): void {
    this.routes.close();
    this.agents.close();
  }

  /**
   * watchRoutes streams nodes, topics and assignments: first a snapshot, then each revision, complete and in order. It
   * resumes after a broken connection or a controller failure. It ends when the signal aborts, the caller leaves the
   * loop, or the request is refused. A failed TLS handshake ends it only before the first event: a running watch
   * outlasts an expired certificate.
   */
  async *watchRoutes(options: WatchOptions = {}): AsyncGenerator<WatchEvent, void, undefined> {
    const attempts = new Retries();
    let running = false;
    const failed = (err: unknown) => {
      const final = attempts.permanent(err);
      if (final !== undefined && (!running || reasonOf(final) !== ErrorReason.UNSPECIFIED)) {
        throw final as unknown;
      }
    };
    for await (const e of this.watch(options, failed)) {
      attempts.permanent(undefined);
      running = true;
      yield e;
    }
  }

  /** watch calls failed whenever no controller provides a stream, and ends if that throws. */
  private async *watch(o: WatchOptions, failed: (err: unknown) => void, routing?: Routing): AsyncGenerator<WatchEvent, void, undefined> {
    if (this.options.controllers.length === 0) {
      throw invalid("the routes need the option controllers");
    }
    let after = o.after ?? 0n;
    let backoff = 50;
    let cluster = this.learner.cluster; // the cluster that `after` belongs to, if known
    const clusterChanged = () => cluster !== "" && !related(cluster, this.learner.cluster);
    while (!o.signal?.aborted) {
      const tried: { address: string; error: unknown }[] = [];
      let last: unknown;
      let refusal: unknown; // more useful to report than a controller that is down
      for (const address of this.pool.order()) {
        let progressed = false;
        try {
          for await (const e of this.stream(address, after, o, routing?.purpose)) {
            if (clusterChanged()) {
              break;
            }
            cluster = this.learner.cluster;
            progressed = true;
            if (e !== undefined) {
              after = e.revision;
              yield e;
            }
          }
          last = new Error("the controller ended the stream");
        } catch (err) {
          last = err;
        }
        if (o.signal?.aborted) {
          return;
        }
        if (routing?.interrupted(last)) {
          after = 0n;
        }
        if (clusterChanged()) {
          // Revisions of different clusters are unrelated, so start over from a snapshot.
          cluster = this.learner.cluster;
          after = 0n;
          last = undefined;
          break;
        }
        switch (reasonOf(last)) {
          case ErrorReason.INVALID:
            throw last;
          case ErrorReason.REVISION_COMPACTED:
            after = 0n;
            break;
          case ErrorReason.UNSPECIFIED:
            this.pool.silent(address);
            tried.push({ address, error: last });
            break;
          default:
            refusal = last;
        }
        if (progressed) {
          backoff = 50;
          last = undefined;
          break; // begin with the best one again
        }
      }
      if (last !== undefined) {
        failed(tried.length === this.options.controllers.length ? new UnreachableError("controller", tried) : refusal ?? last);
      }
      await wait(backoff, undefined, { signal: o.signal }).catch(() => undefined);
      backoff = Math.min(2 * backoff, 2000);
    }
  }

  /** stream yields the events of one stream; undefined for a message that completes none. */
  private async *stream(address: string, after: bigint, o: WatchOptions, purpose?: string): AsyncGenerator<WatchEvent | undefined> {
    const end = new AbortController();
    const stop = () => end.abort();
    o.signal?.addEventListener("abort", stop);
    // A connection whose packets are dropped reports no error: the timer does.
    let timer: NodeJS.Timeout | undefined;
    const listen = () => {
      clearTimeout(timer);
      timer = setTimeout(stop, o.idleMs ?? 10_000);
    };
    let seen = after;
    let partial: WatchEvent | undefined;
    try {
      listen();
      const node = createClient(NodeService, this.at(address));
      // The purpose is the request that needs the routes. It lets a refusal name the missing permission.
      const headers = purpose === undefined ? undefined : { "Naradplane-Purpose": purpose };
      for await (const m of node.watchRoutes({ afterRevision: after, topics: o.topics ?? [] }, { signal: end.signal, headers })) {
        clearTimeout(timer);
        if (m.event.case === "snapshot") {
          const s = m.event.value;
          if (s.first) {
            partial = { revision: m.revision, reset: true, changes: [] };
          } else if (partial?.revision !== m.revision) {
            throw new Error(`the snapshot of revision ${m.revision} is missing its first part`);
          }
          partial.changes.push(...s.changes);
          const whole = s.last ? partial : undefined;
          if (whole !== undefined) {
            partial = undefined;
            seen = whole.revision;
          }
          yield whole;
        } else if (m.revision > seen) {
          seen = m.revision;
          yield { revision: m.revision, reset: false, changes: m.event.case === "delta" ? m.event.value.changes : [] };
        } else {
          yield undefined; // a controller that lags repeats what another one sent
        }
        listen();
      }
    } finally {
      clearTimeout(timer);
      o.signal?.removeEventListener("abort", stop);
      end.abort();
    }
  }

  /** at returns the transport for one address. */
  private at(address: string): Transport {
    let t = this.transports.get(address);
    if (t === undefined) {
      const nodeOptions = this.nodeOptions(address);
      t = createConnectTransport({
        baseUrl: `${this.options.tls === undefined ? "http" : "https"}://${address}`,
        httpVersion: "1.1",
        interceptors: [
          credentials(hostOf(address), this.options.tls !== undefined, this.token, nodeOptions),
          this.learner.at(address),
        ],
        nodeOptions,
      });
      this.transports.set(address, t);
    }
    return t;
  }

  /** nodeOptions returns the options of the connections to one address. */
  private nodeOptions(address: string): RequestOptions {
    const name = this.names.get(address) ??
      new Name(hostOf(address), (this.options.tls as TcpNetConnectOpts | undefined)?.lookup);
    this.names.set(address, name);
    return { ...this.options.tls, lookup: name.lookup } as RequestOptions;
  }
}

function hostOf(address: string): string {
  return address.replace(/^\[|\]?(:\d+)?$/g, "");
}
